import com.hivemq.client.mqtt.MqttClient;
import com.hivemq.client.mqtt.MqttClientBuilder;
import com.hivemq.client.mqtt.lifecycle.MqttDisconnectSource;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/** What the MQTT 3.1.1 and MQTT 5 APIs of the HiveMQ MQTT Client have in common. */
abstract class HiveMq extends Client {
    static MqttClientBuilder builder(Command command) throws Exception {
        var url = command.url();
        var builder = MqttClient.builder().identifier(command.id()).serverHost(url.getHost()).serverPort(url.getPort());
        if (command.usesTls()) {
            builder = builder.sslConfig().trustManagerFactory(trustManagers()).applySslConfig();
        }
        if (url.getScheme().startsWith("ws")) {
            builder = builder.webSocketConfig().serverPath(url.getPath().substring(1)).applyWebSocketConfig();
        }
        var fallback = command.fallback();
        if (fallback == null) return builder;
        // The library has no server list; a listener redirects the reconnect.
        return builder.automaticReconnectWithDefaultConfig().addDisconnectedListener(context -> {
            if (context.getSource() == MqttDisconnectSource.USER) return;
            context.getReconnector()
                    .transportConfig()
                    .serverHost(fallback.getHost())
                    .serverPort(fallback.getPort())
                    .applyTransportConfig();
        });
    }

    static <T> T await(Future<T> future) throws Exception {
        return future.get(TIMEOUT_MS, TimeUnit.MILLISECONDS);
    }
}
