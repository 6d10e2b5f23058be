import java.util.UUID;
import org.eclipse.paho.client.mqttv3.IMqttDeliveryToken;
import org.eclipse.paho.client.mqttv3.MqttCallbackExtended;
import org.eclipse.paho.client.mqttv3.MqttClient;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.MqttException;
import org.eclipse.paho.client.mqttv3.MqttMessage;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

/** A work queue worker for Paho Java, over MQTT 3.1.1. */
public final class Paho3Worker {
    public static void main(String[] args) throws Exception {
        var servers = JobLoop.SERVERS.replace("mqtt://", "tcp://").replace("mqtts://", "ssl://").split(",");
        var options = new MqttConnectOptions();
        options.setMqttVersion(MqttConnectOptions.MQTT_VERSION_3_1_1);
        options.setServerURIs(servers);
        options.setAutomaticReconnect(true);
        if (JobLoop.USERNAME != null) {
            options.setUserName(JobLoop.USERNAME);
            options.setPassword(JobLoop.PASSWORD.toCharArray());
        }

        var jobs = new JobLoop();
        var client = new MqttClient(servers[0], "worker-" + UUID.randomUUID(), new MemoryPersistence());
        client.setCallback(new MqttCallbackExtended() {
            @Override
            public void connectComplete(boolean reconnect, String server) {
                try {
                    client.subscribe(JobLoop.FILTER, 1, (topic, job) -> jobs.add(topic, job.getPayload()));
                } catch (MqttException e) {
                    System.err.println("cannot subscribe: " + e);
                }
            }

            @Override
            public void connectionLost(Throwable cause) {
                System.err.println("disconnected: " + cause);
                jobs.clear();
            }

            @Override
            public void messageArrived(String topic, MqttMessage message) {}

            @Override
            public void deliveryComplete(IMqttDeliveryToken token) {}
        });
        client.connect(options);
        // Not before: connecting may have to try several servers.
        client.setTimeToWait(JobLoop.TIMEOUT_MS);
        // Do not quiesce: the last answer is already acknowledged.
        jobs.run((topic, payload, qos) -> client.publish(topic, payload, qos, false), () -> client.disconnect(0));
    }
}
