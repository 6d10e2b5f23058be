import javax.net.SocketFactory;
import javax.net.ssl.SSLContext;

/** What the MQTT 3.1.1 and MQTT 5 libraries of Paho Java have in common. */
abstract class Paho extends Client {
    /** The servers, with Paho's names for the schemes. */
    static String[] serverUris(Command command) {
        return command.servers().stream()
                .map(url -> url.toString().replaceFirst("^mqtt:", "tcp:").replaceFirst("^mqtts:", "ssl:"))
                .toArray(String[]::new);
    }

    static SocketFactory tlsSocketFactory() throws Exception {
        var context = SSLContext.getInstance("TLS");
        context.init(null, trustManagers().getTrustManagers(), null);
        return context.getSocketFactory();
    }
}
