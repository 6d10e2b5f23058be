import java.util.List;
import java.util.Map;

/** A message that is published or received. {@code properties} is null with MQTT 3.1.1. */
record Message(String topic, byte[] payload, int qos, boolean retain, Properties properties) {
    record Properties(
            Map<String, String> user,
            String contentType,
            String responseTopic,
            byte[] correlationData,
            Long messageExpiryS,
            List<Integer> identifiers) {}
}
