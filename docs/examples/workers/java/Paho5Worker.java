import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.UUID;
import org.eclipse.paho.mqttv5.client.IMqttMessageListener;
import org.eclipse.paho.mqttv5.client.IMqttToken;
import org.eclipse.paho.mqttv5.client.MqttCallback;
import org.eclipse.paho.mqttv5.client.MqttClient;
import org.eclipse.paho.mqttv5.client.MqttConnectionOptions;
import org.eclipse.paho.mqttv5.client.MqttDisconnectResponse;
import org.eclipse.paho.mqttv5.client.persist.MemoryPersistence;
import org.eclipse.paho.mqttv5.common.MqttException;
import org.eclipse.paho.mqttv5.common.MqttMessage;
import org.eclipse.paho.mqttv5.common.MqttSubscription;
import org.eclipse.paho.mqttv5.common.packet.MqttProperties;

/** A work queue worker for Paho Java, over MQTT 5.0. */
public final class Paho5Worker implements MqttCallback {
    private final JobLoop jobs = new JobLoop();
    private final MqttClient client;

    private Paho5Worker(MqttClient client) {
        this.client = client;
    }

    public static void main(String[] args) throws Exception {
        var uris = JobLoop.SERVERS.replace("mqtt://", "tcp://").replace("mqtts://", "ssl://").split(",");
        var client = new MqttClient(uris[0], "worker-" + UUID.randomUUID(), new MemoryPersistence());
        var worker = new Paho5Worker(client);
        client.setCallback(worker);

        var options = new MqttConnectionOptions();
        options.setServerURIs(uris);
        options.setAutomaticReconnect(true);
        if (JobLoop.USERNAME != null) {
            options.setUserName(JobLoop.USERNAME);
            options.setPassword(JobLoop.PASSWORD.getBytes(UTF_8));
        }
        client.connect(options);
        // Not before: connecting may have to try several servers.
        client.setTimeToWait(JobLoop.TIMEOUT_MS);
        // Do not quiesce: the last answer is already acknowledged.
        worker.jobs.run((topic, body, qos) -> client.publish(topic, body, qos, false), () -> client.disconnect(0));
    }

    @Override
    public void connectComplete(boolean reconnect, String server) {
        // In 1.2.5, the overloads that take a listener and filters as strings recurse until the stack overflows.
        MqttSubscription[] subscriptions = {new MqttSubscription(JobLoop.FILTER, 1)};
        IMqttMessageListener[] listeners = {(topic, job) -> jobs.add(topic, job.getPayload())};
        try {
            int code = client.subscribe(subscriptions, listeners).getReasonCodes()[0];
            if (code >= 0x80) throw new MqttException(code);
        } catch (MqttException e) {
            System.err.println("cannot subscribe: " + e);
        }
    }

    @Override
    public void disconnected(MqttDisconnectResponse response) {
        System.err.println("disconnected: " + response);
        jobs.clear();
    }

    @Override
    public void mqttErrorOccurred(MqttException error) {
        error.printStackTrace();
    }

    @Override
    public void messageArrived(String topic, MqttMessage message) {}

    @Override
    public void deliveryComplete(IMqttToken token) {}

    @Override
    public void authPacketArrived(int reasonCode, MqttProperties properties) {}
}
