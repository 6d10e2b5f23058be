// The baseline for flows to Kafka. Arguments: SERVER TOPIC PARTITIONS REPLICAS.
//
// Creates TOPIC and a second topic like it, and prints a line. Then, for each line on standard input, it reads the new
// records of TOPIC into memory, times Kafka's own producer as it writes them to the second topic, and prints the result.

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.nio.ByteBuffer;
import java.time.*;
import java.util.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

public class KafkaReplay {
    static final Duration TIMEOUT = Duration.ofSeconds(60);

    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1], copy = topic + "-java";
        int partitions = Integer.parseInt(arguments[2]);
        short replicas = Short.parseShort(arguments[3]);
        Map<String, Object> common =
            Map.of("bootstrap.servers", arguments[0], "enable.metrics.push", false);
        try (var admin = Admin.create(common)) {
            var topics = Stream.of(topic, copy)
                .map(name -> new NewTopic(name, partitions, replicas).configs(Map.of("min.insync.replicas", "2")));
            admin.createTopics(topics.toList()).all().get();
        }

        var consumerConfig = new HashMap<>(common);
        // A broker that has not heard of the topics yet must not create them with one partition.
        consumerConfig.putAll(Map.of("allow.auto.create.topics", false, "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(consumerConfig, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        // A flow's producer has the same guarantees. Batching keeps Java's defaults.
        var producerConfig = new HashMap<>(common);
        producerConfig.putAll(Map.of("acks", "all", "enable.idempotence", true));

        List<TopicPartition> source = partitionsOf(topic, partitions), target = partitionsOf(copy, partitions);
        consumer.assign(source);
        // These return once every partition has a leader.
        consumer.endOffsets(source);
        consumer.endOffsets(target);
        System.out.println("ready");

        var input = new BufferedReader(new InputStreamReader(System.in));
        long total = 0;
        while (input.readLine() != null) {
            var records = readToEnd(consumer, copy);
            long began = System.nanoTime();
            // A resumed flow has to connect too.
            var producer = new KafkaProducer<>(producerConfig, new ByteArraySerializer(), new ByteArraySerializer());
            records.forEach(producer::send);
            producer.flush();
            double seconds = (System.nanoTime() - began) / 1e9;
            producer.close();

            total += records.size();
            long written = consumer.endOffsets(target).values().stream().mapToLong(Long::longValue).sum();
            if (written != total) throw new IllegalStateException(copy + " has " + written + " of " + total + " records");
            long distinct = records.stream().map(record -> ByteBuffer.wrap(record.value())).distinct().count();
            System.out.println("{\"records\":" + records.size() + ",\"distinct\":" + distinct + ",\"seconds\":" + seconds + "}");
        }
    }

    static List<TopicPartition> partitionsOf(String topic, int count) {
        return IntStream.range(0, count).mapToObj(partition -> new TopicPartition(topic, partition)).toList();
    }

    /** Returns the unread records, addressed to another topic, in the order in which their messages were published. */
    static List<ProducerRecord<byte[], byte[]>> readToEnd(KafkaConsumer<byte[], byte[]> consumer, String to) throws IOException {
        var ends = consumer.endOffsets(consumer.assignment());
        var deadline = Instant.now().plus(TIMEOUT);
        // A consumer returns runs of one partition. Replaying those would make the producer's batches unrealistically full.
        var json = new ObjectMapper();
        var byNumber = new TreeMap<Long, List<ProducerRecord<byte[], byte[]>>>();
        while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
            if (Instant.now().isAfter(deadline)) throw new IllegalStateException("cannot read the records within " + TIMEOUT);
            for (var record : consumer.poll(Duration.ofMillis(100))) {
                byNumber.computeIfAbsent(json.readTree(record.value()).get("n").asLong(), number -> new ArrayList<>())
                    .add(new ProducerRecord<>(to, null, record.key(), record.value(), record.headers()));
            }
        }
        return byNumber.values().stream().flatMap(List::stream).toList();
    }
}
