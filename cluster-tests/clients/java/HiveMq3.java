import com.hivemq.client.mqtt.MqttGlobalPublishFilter;
import com.hivemq.client.mqtt.datatypes.MqttQos;
import com.hivemq.client.mqtt.mqtt3.Mqtt3AsyncClient;
import com.hivemq.client.mqtt.mqtt3.message.publish.Mqtt3Publish;

/** The HiveMQ MQTT Client with MQTT 3.1.1. */
final class HiveMq3 extends HiveMq {
    private Mqtt3AsyncClient mqtt;

    @Override
    boolean connect(Command command) throws Exception {
        mqtt = builder(command).useMqttVersion3().buildAsync();
        mqtt.publishes(MqttGlobalPublishFilter.ALL, publish -> inbox.add(fromPacket(publish)));
        var will = command.will() == null ? null : toPacket(command.will());
        return await(mqtt.connectWith().cleanSession(command.clean()).willPublish(will).send()).isSessionPresent();
    }

    @Override
    int subscribe(String filter, int qos, Integer identifier) throws Exception {
        var suback = await(mqtt.subscribeWith().topicFilter(filter).qos(MqttQos.fromCode(qos)).send());
        return suback.getReturnCodes().get(0).getCode();
    }

    @Override
    void publish(Message message) throws Exception {
        await(mqtt.publish(toPacket(message)));
    }

    @Override
    void disconnect() throws Exception {
        await(mqtt.disconnect());
    }

    private static Mqtt3Publish toPacket(Message message) {
        return Mqtt3Publish.builder()
                .topic(message.topic())
                .payload(message.payload())
                .qos(MqttQos.fromCode(message.qos()))
                .retain(message.retain())
                .build();
    }

    private static Message fromPacket(Mqtt3Publish publish) {
        var topic = publish.getTopic().toString();
        return new Message(topic, publish.getPayloadAsBytes(), publish.getQos().getCode(), publish.isRetain(), null);
    }
}
