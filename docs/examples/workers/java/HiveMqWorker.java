import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.hivemq.client.mqtt.MqttClient;
import com.hivemq.client.mqtt.MqttClientTransportConfig;
import com.hivemq.client.mqtt.datatypes.MqttQos;
import java.net.URI;
import java.util.Arrays;
import java.util.concurrent.atomic.AtomicInteger;

/** A work queue worker for the HiveMQ MQTT Client, over MQTT 5.0. */
public final class HiveMqWorker {
    public static void main(String[] args) throws Exception {
        var servers = Arrays.stream(JobLoop.SERVERS.split(",")).map(HiveMqWorker::transport).toList();
        var disconnects = new AtomicInteger();
        var jobs = new JobLoop();
        var builder = MqttClient.builder()
                .useMqttVersion5()
                .transportConfig(servers.get(0))
                .automaticReconnectWithDefaultConfig()
                .addDisconnectedListener(context -> {
                    System.err.println("disconnected: " + context.getCause());
                    jobs.clear();
                    // The library has no server list, so redirect the reconnect.
                    var next = servers.get(disconnects.incrementAndGet() % servers.size());
                    context.getReconnector().transportConfig(next);
                });
        if (JobLoop.USERNAME != null) {
            // Set on the client, not on the first CONNECT, so that reconnects authenticate too.
            builder = builder.simpleAuth()
                    .username(JobLoop.USERNAME)
                    .password(JobLoop.PASSWORD.getBytes(UTF_8))
                    .applySimpleAuth();
        }
        var client = builder.buildAsync();
        client.connect().join();
        // The library resubscribes after a reconnect.
        client.subscribeWith()
                .topicFilter(JobLoop.FILTER)
                .qos(MqttQos.AT_LEAST_ONCE)
                .callback(job -> jobs.add(job.getTopic().toString(), job.getPayloadAsBytes()))
                .send()
                .join();
        jobs.run(
                (topic, payload, qos) -> client.publishWith()
                        .topic(topic)
                        .payload(payload)
                        .qos(MqttQos.fromCode(qos))
                        .send()
                        .get(JobLoop.TIMEOUT_MS, MILLISECONDS),
                () -> client.disconnect().join());
    }

    private static MqttClientTransportConfig transport(String url) {
        var server = URI.create(url);
        var config = MqttClientTransportConfig.builder().serverHost(server.getHost()).serverPort(server.getPort());
        return (server.getScheme().equals("mqtts") ? config.sslWithDefaultConfig() : config).build();
    }
}
