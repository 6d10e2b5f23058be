import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonDeserializer;
import com.google.gson.JsonPrimitive;
import com.google.gson.JsonSerializer;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Driver for the Java clients: {@code Driver hivemq|paho}. src/clients/driver.rs describes the commands. */
public final class Driver {
    private static final HexFormat HEX = HexFormat.of();
    private static final Gson JSON = new GsonBuilder()
            .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
            .serializeNulls()
            .registerTypeAdapter(byte[].class,
                    (JsonSerializer<byte[]>) (bytes, type, context) -> new JsonPrimitive(HEX.formatHex(bytes)))
            .registerTypeAdapter(byte[].class,
                    (JsonDeserializer<byte[]>) (json, type, context) -> HEX.parseHex(json.getAsString()))
            .create();

    private final String library;
    private final Map<String, Client> clients = new HashMap<>();

    private Driver(String library) {
        this.library = library;
    }

    public static void main(String[] arguments) throws Exception {
        var driver = new Driver(arguments[0]);
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        var output = new PrintStream(System.out, true, UTF_8);
        for (String line; (line = input.readLine()) != null; ) {
            Map<String, Object> reply;
            try {
                reply = Map.of("ok", driver.run(line));
            } catch (Exception error) {
                error.printStackTrace();
                reply = Map.of("error", error.toString());
            }
            output.println(JSON.toJson(reply));
        }
        // The libraries' threads would keep the JVM alive.
        System.exit(0);
    }

    private Object run(String line) throws Exception {
        var command = JSON.fromJson(line, Command.class);
        if (command.action().equals("connect")) {
            clients.put(command.client(), create(command.version().equals("5.0")));
        }
        var client = clients.get(command.client());
        switch (command.action()) {
            case "connect" -> {
                return Map.of("session_present", client.connect(command));
            }
            case "subscribe" -> {
                return Map.of("granted", client.subscribe(command.topic(), command.qos(), command.identifier()));
            }
            case "next" -> {
                var message = client.inbox.poll(Client.TIMEOUT_MS, TimeUnit.MILLISECONDS);
                if (message == null) throw new TimeoutException("no message");
                return message;
            }
            case "publish" -> client.publish(JSON.fromJson(line, Message.class));
            case "publish_alias" -> {
                // Both libraries assign aliases themselves, and omit a topic that has one.
                var message = JSON.fromJson(line, Message.class);
                client.publish(message);
                client.publish(message);
            }
            case "disconnect" -> clients.remove(command.client()).disconnect();
            default -> throw new IllegalArgumentException("unknown command " + command.action());
        }
        return Map.of();
    }

    private Client create(boolean v5) {
        return switch (library) {
            case "hivemq" -> v5 ? new HiveMq5() : new HiveMq3();
            case "paho" -> v5 ? new Paho5() : new Paho3();
            default -> throw new IllegalArgumentException("unknown library " + library);
        };
    }
}
