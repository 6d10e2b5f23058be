import org.eclipse.paho.client.mqttv3.IMqttDeliveryToken;
import org.eclipse.paho.client.mqttv3.MqttCallback;
import org.eclipse.paho.client.mqttv3.MqttClient;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.MqttMessage;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

/** Paho Java with MQTT 3.1.1. */
final class Paho3 extends Paho implements MqttCallback {
    private MqttClient mqtt;

    @Override
    boolean connect(Command command) throws Exception {
        var servers = serverUris(command);
        var options = new MqttConnectOptions();
        // By default, a failed connection is retried with MQTT 3.1.
        options.setMqttVersion(MqttConnectOptions.MQTT_VERSION_3_1_1);
        options.setServerURIs(servers);
        options.setAutomaticReconnect(command.fallback() != null);
        options.setCleanSession(command.clean());
        if (command.usesTls()) options.setSocketFactory(tlsSocketFactory());
        var will = command.will();
        if (will != null) options.setWill(will.topic(), will.payload(), will.qos(), false);
        mqtt = new MqttClient(servers[0], command.id(), new MemoryPersistence());
        mqtt.setTimeToWait(TIMEOUT_MS);
        mqtt.setCallback(this);
        return mqtt.connectWithResult(options).getSessionPresent();
    }

    @Override
    int subscribe(String filter, int qos, Integer identifier) throws Exception {
        return mqtt.subscribeWithResponse(filter, qos).getGrantedQos()[0];
    }

    @Override
    void publish(Message message) throws Exception {
        mqtt.publish(message.topic(), message.payload(), message.qos(), message.retain());
    }

    @Override
    void disconnect() throws Exception {
        mqtt.disconnect();
        mqtt.close();
    }

    @Override
    public void messageArrived(String topic, MqttMessage message) {
        inbox.add(new Message(topic, message.getPayload(), message.getQos(), message.isRetained(), null));
    }

    @Override
    public void connectionLost(Throwable cause) {
        System.err.println("connection lost: " + cause);
    }

    @Override
    public void deliveryComplete(IMqttDeliveryToken token) {}
}
