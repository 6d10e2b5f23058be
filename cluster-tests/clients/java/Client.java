import java.io.FileInputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import javax.net.ssl.TrustManagerFactory;

/** One connection of one library. Every method blocks until the broker has acknowledged. */
abstract class Client {
    static final long TIMEOUT_MS = 20_000;
    static final long SESSION_EXPIRY_S = 3600;

    final BlockingQueue<Message> inbox = new LinkedBlockingQueue<>();

    /** Returns the Session Present flag. */
    abstract boolean connect(Command command) throws Exception;

    /** Returns the granted QoS. */
    abstract int subscribe(String filter, int qos, Integer identifier) throws Exception;

    abstract void publish(Message message) throws Exception;

    abstract void disconnect() throws Exception;

    /** Trusts only the test's CA. */
    static TrustManagerFactory trustManagers() throws Exception {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (var pem = new FileInputStream(System.getenv("CA_FILE"))) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(pem));
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory;
    }
}
