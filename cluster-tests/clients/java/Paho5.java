import static java.util.stream.Collectors.toMap;

import java.util.logging.Level;
import java.util.logging.Logger;
import org.eclipse.paho.mqttv5.client.IMqttToken;
import org.eclipse.paho.mqttv5.client.MqttAsyncClient;
import org.eclipse.paho.mqttv5.client.MqttCallback;
import org.eclipse.paho.mqttv5.client.MqttConnectionOptions;
import org.eclipse.paho.mqttv5.client.MqttDisconnectResponse;
import org.eclipse.paho.mqttv5.client.persist.MemoryPersistence;
import org.eclipse.paho.mqttv5.common.MqttException;
import org.eclipse.paho.mqttv5.common.MqttMessage;
import org.eclipse.paho.mqttv5.common.MqttSubscription;
import org.eclipse.paho.mqttv5.common.packet.MqttProperties;
import org.eclipse.paho.mqttv5.common.packet.UserProperty;

/** Paho Java with MQTT 5. Only its asynchronous API can set a subscription identifier. */
final class Paho5 extends Paho implements MqttCallback {
    static {
        // The library logs every PUBCOMP at INFO, which would bury the cause of a failure.
        Logger.getLogger("").setLevel(Level.WARNING);
    }

    private MqttAsyncClient mqtt;

    @Override
    boolean connect(Command command) throws Exception {
        var servers = serverUris(command);
        var options = new MqttConnectionOptions();
        options.setServerURIs(servers);
        options.setAutomaticReconnect(command.fallback() != null);
        options.setCleanStart(command.clean());
        options.setSessionExpiryInterval(command.clean() ? 0 : SESSION_EXPIRY_S);
        if (command.usesTls()) options.setSocketFactory(tlsSocketFactory());
        if (command.will() != null) options.setWill(command.will().topic(), toPacket(command.will()));
        mqtt = new MqttAsyncClient(servers[0], command.id(), new MemoryPersistence());
        mqtt.setCallback(this);
        return await(mqtt.connect(options)).getSessionPresent();
    }

    @Override
    int subscribe(String filter, int qos, Integer identifier) throws Exception {
        var properties = new MqttProperties();
        if (identifier != null) properties.setSubscriptionIdentifier(identifier);
        var subscriptions = new MqttSubscription[] {new MqttSubscription(filter, qos)};
        return await(mqtt.subscribe(subscriptions, null, null, properties)).getReasonCodes()[0];
    }

    @Override
    void publish(Message message) throws Exception {
        await(mqtt.publish(message.topic(), toPacket(message)));
    }

    @Override
    void disconnect() throws Exception {
        await(mqtt.disconnect());
        mqtt.close();
    }

    private static IMqttToken await(IMqttToken token) throws MqttException {
        token.waitForCompletion(TIMEOUT_MS);
        return token;
    }

    private static MqttMessage toPacket(Message message) {
        var properties = new MqttProperties();
        var given = message.properties();
        if (given != null) {
            properties.setUserProperties(given.user().entrySet().stream()
                    .map(entry -> new UserProperty(entry.getKey(), entry.getValue()))
                    .toList());
            properties.setContentType(given.contentType());
            properties.setResponseTopic(given.responseTopic());
            properties.setCorrelationData(given.correlationData());
            properties.setMessageExpiryInterval(given.messageExpiryS());
        }
        return new MqttMessage(message.payload(), message.qos(), message.retain(), properties);
    }

    @Override
    public void messageArrived(String topic, MqttMessage message) {
        var received = message.getProperties();
        var identifiers = received.getSubscriptionIdentifiers();
        var properties = new Message.Properties(
                received.getUserProperties().stream().collect(toMap(UserProperty::getKey, UserProperty::getValue)),
                received.getContentType(),
                received.getResponseTopic(),
                received.getCorrelationData(),
                received.getMessageExpiryInterval(),
                identifiers.isEmpty() ? null : identifiers);
        inbox.add(new Message(topic, message.getPayload(), message.getQos(), message.isRetained(), properties));
    }

    @Override
    public void disconnected(MqttDisconnectResponse response) {
        System.err.println("disconnected: " + response);
    }

    @Override
    public void mqttErrorOccurred(MqttException error) {
        error.printStackTrace();
    }

    @Override
    public void deliveryComplete(IMqttToken token) {}

    @Override
    public void connectComplete(boolean reconnect, String serverUri) {}

    @Override
    public void authPacketArrived(int reasonCode, MqttProperties properties) {}
}
