import com.hivemq.client.mqtt.MqttGlobalPublishFilter;
import com.hivemq.client.mqtt.datatypes.MqttQos;
import com.hivemq.client.mqtt.mqtt5.Mqtt5AsyncClient;
import com.hivemq.client.mqtt.mqtt5.datatypes.Mqtt5UserProperties;
import com.hivemq.client.mqtt.mqtt5.message.publish.Mqtt5Publish;
import java.nio.ByteBuffer;
import java.util.HashMap;

/** The HiveMQ MQTT Client with MQTT 5. */
final class HiveMq5 extends HiveMq {
    /** More than the scenario has topics, so that each gets an alias. */
    private static final int TOPIC_ALIASES = 64;

    private Mqtt5AsyncClient mqtt;

    @Override
    boolean connect(Command command) throws Exception {
        mqtt = builder(command).useMqttVersion5().buildAsync();
        mqtt.publishes(MqttGlobalPublishFilter.ALL, publish -> inbox.add(fromPacket(publish)));
        var connack = mqtt.connectWith()
                .cleanStart(command.clean())
                .sessionExpiryInterval(command.clean() ? 0 : SESSION_EXPIRY_S)
                .willPublish(command.will() == null ? null : toPacket(command.will()))
                .restrictions()
                .sendTopicAliasMaximum(TOPIC_ALIASES)
                .applyRestrictions()
                .send();
        return await(connack).isSessionPresent();
    }

    /** Ignores {@code identifier}: the library assigns its own. */
    @Override
    int subscribe(String filter, int qos, Integer identifier) throws Exception {
        var suback = await(mqtt.subscribeWith().topicFilter(filter).qos(MqttQos.fromCode(qos)).send());
        return suback.getReasonCodes().get(0).getCode();
    }

    @Override
    void publish(Message message) throws Exception {
        var error = await(mqtt.publish(toPacket(message))).getError();
        if (error.isPresent()) throw new IllegalStateException(error.get());
    }

    @Override
    void disconnect() throws Exception {
        await(mqtt.disconnect());
    }

    private static Mqtt5Publish toPacket(Message message) {
        var publish = Mqtt5Publish.builder()
                .topic(message.topic())
                .payload(message.payload())
                .qos(MqttQos.fromCode(message.qos()))
                .retain(message.retain());
        var properties = message.properties();
        if (properties == null) return publish.build();
        var user = Mqtt5UserProperties.builder();
        properties.user().forEach(user::add);
        return publish.userProperties(user.build())
                .contentType(properties.contentType())
                .responseTopic(properties.responseTopic())
                .correlationData(properties.correlationData())
                .messageExpiryInterval(properties.messageExpiryS())
                .build();
    }

    private static Message fromPacket(Mqtt5Publish publish) {
        var user = new HashMap<String, String>();
        for (var property : publish.getUserProperties().asList()) {
            user.put(property.getName().toString(), property.getValue().toString());
        }
        var expiry = publish.getMessageExpiryInterval();
        var properties = new Message.Properties(
                user,
                publish.getContentType().map(Object::toString).orElse(null),
                publish.getResponseTopic().map(Object::toString).orElse(null),
                publish.getCorrelationData().map(HiveMq5::toBytes).orElse(null),
                expiry.isPresent() ? expiry.getAsLong() : null,
                null);
        var topic = publish.getTopic().toString();
        var qos = publish.getQos().getCode();
        return new Message(topic, publish.getPayloadAsBytes(), qos, publish.isRetain(), properties);
    }

    private static byte[] toBytes(ByteBuffer buffer) {
        var bytes = new byte[buffer.remaining()];
        buffer.get(bytes);
        return bytes;
    }
}
