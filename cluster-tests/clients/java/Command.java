import com.google.gson.annotations.SerializedName;
import java.net.URI;
import java.util.List;

/** A command from the test. Each action uses only some of the fields. */
record Command(
        @SerializedName("do") String action,
        String client,
        URI url,
        URI fallback,
        String version,
        String id,
        boolean clean,
        Message will,
        String topic,
        int qos,
        Integer identifier) {

    /** The servers to connect to, in order of preference. */
    List<URI> servers() {
        return fallback == null ? List.of(url) : List.of(url, fallback);
    }

    boolean usesTls() {
        return List.of("mqtts", "wss").contains(url.getScheme());
    }
}
