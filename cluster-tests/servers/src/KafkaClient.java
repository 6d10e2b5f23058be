// Kafka's own client, for tests: answers each line of JSON on standard input with one on standard output.

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.*;
import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.common.utils.Utils;

public class KafkaClient {
    static String server;
    static Admin admin;

    public static void main(String[] arguments) throws Exception {
        server = arguments[0];
        admin = Admin.create(config());
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        var output = new PrintStream(System.out, true, UTF_8);
        for (String line; (line = input.readLine()) != null; ) {
            var reply = new HashMap<String, Object>();
            try {
                reply.put("result", run(json.readTree(line)));
            } catch (Exception error) {
                reply.put("error", error.toString());
            }
            output.println(json.writeValueAsString(reply));
        }
        System.exit(0);
    }

    static Map<String, Object> config() {
        return new HashMap<>(Map.of("bootstrap.servers", server, "enable.metrics.push", false));
    }

    static Object run(JsonNode request) throws Exception {
        var topic = request.path("topic").asText();
        var group = request.path("group").asText();
        var partition = new TopicPartition(topic, request.path("partition").asInt());
        int partitions = request.path("partitions").asInt();
        switch (request.get("do").asText()) {
            case "create_topic" -> {
                var configs = new HashMap<String, String>();
                request.path("configs").properties().forEach(e -> configs.put(e.getKey(), e.getValue().asText()));
                admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1).configs(configs))).all().get();
                awaitPartitions(topic, partitions);
            }
            case "add_partitions" -> {
                admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(partitions))).all().get();
                awaitPartitions(topic, partitions);
            }
            case "delete_topic" -> {
                admin.deleteTopics(List.of(topic)).all().get();
                awaitPartitions(topic, 0);
            }
            case "delete_records" -> {
                var before = RecordsToDelete.beforeOffset(request.get("before").asLong());
                admin.deleteRecords(Map.of(partition, before)).all().get();
            }
            case "delete_group" -> admin.deleteConsumerGroups(List.of(group)).all().get();
            case "committed" -> {
                var offset = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get().get(partition);
                return offset == null ? null : offset.offset();
            }
            case "set_password" -> {
                var scram = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
                var password = request.get("password").asText();
                var change = new UserScramCredentialUpsertion(request.get("user").asText(), scram, password);
                admin.alterUserScramCredentials(List.of(change)).all().get();
            }
            // Replaces the ACLs of a topic: the user may do everything but the operations in "deny".
            case "set_acl" -> {
                var pattern = new ResourcePattern(ResourceType.TOPIC, topic, PatternType.LITERAL);
                var user = "User:" + request.get("user").asText();
                var acls = new ArrayList<AclBinding>();
                acls.add(new AclBinding(pattern, new AccessControlEntry(user, "*", AclOperation.ALL, AclPermissionType.ALLOW)));
                for (var name : request.path("deny")) {
                    var operation = AclOperation.fromString(name.asText());
                    acls.add(new AclBinding(pattern, new AccessControlEntry(user, "*", operation, AclPermissionType.DENY)));
                }
                var filter = new AclBindingFilter(pattern.toFilter(), AccessControlEntryFilter.ANY);
                admin.deleteAcls(List.of(filter)).all().get();
                admin.createAcls(acls).all().get();
                while (!Set.copyOf(admin.describeAcls(filter).values().get()).equals(Set.copyOf(acls))) Thread.sleep(10);
            }
            case "produce" -> produce(partition, request);
            case "records" -> {
                return records(topic);
            }
            case "count" -> {
                return endOffsets(topic).values().stream().mapToLong(Long::longValue).sum();
            }
            default -> throw new IllegalArgumentException("unknown request");
        }
        return null;
    }

    /** The broker learns of changes after the controller has acknowledged them. */
    static void awaitPartitions(String topic, int count) throws Exception {
        while (partitions(topic).size() != count) Thread.sleep(10);
    }

    static List<TopicPartition> partitions(String topic) throws Exception {
        try {
            var description = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
            return description.partitions().stream().map(p -> new TopicPartition(topic, p.partition())).toList();
        } catch (java.util.concurrent.ExecutionException error) {
            if (error.getCause() instanceof org.apache.kafka.common.errors.UnknownTopicOrPartitionException) return List.of();
            throw error;
        }
    }

    static Map<TopicPartition, Long> endOffsets(String topic) throws Exception {
        var query = new HashMap<TopicPartition, OffsetSpec>();
        partitions(topic).forEach(partition -> query.put(partition, OffsetSpec.latest()));
        var ends = new HashMap<TopicPartition, Long>();
        if (!query.isEmpty()) admin.listOffsets(query).all().get().forEach((p, end) -> ends.put(p, end.offset()));
        return ends;
    }

    /** Optional members: "transaction", which is "commit" or "abort", and "headers". */
    static void produce(TopicPartition partition, JsonNode request) throws Exception {
        var config = config();
        var transaction = request.path("transaction").asText();
        if (!transaction.isEmpty()) config.put("transactional.id", "test");
        // With several requests in flight, a partition that is still being created can refuse only the first one.
        config.put("max.in.flight.requests.per.connection", 1);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            if (!transaction.isEmpty()) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            var sent = new ArrayList<Future<RecordMetadata>>();
            for (var value : request.get("values")) {
                var record = new ProducerRecord<String, String>(partition.topic(), partition.partition(), null, value.asText());
                request.path("headers").properties().forEach(e -> record.headers().add(e.getKey(), e.getValue().asText().getBytes(UTF_8)));
                sent.add(producer.send(record));
            }
            for (var result : sent) result.get();
            if (transaction.equals("commit")) producer.commitTransaction();
            if (transaction.equals("abort")) producer.abortTransaction();
        }
    }

    static List<Object> records(String topic) throws Exception {
        var ends = endOffsets(topic);
        var records = new ArrayList<Object>();
        if (ends.isEmpty()) return records;
        var config = config();
        config.put("fetch.max.wait.ms", 10);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(ends.keySet());
            consumer.seekToBeginning(ends.keySet());
            while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    var headers = new HashMap<String, String>();
                    record.headers().forEach(header -> headers.put(header.key(), new String(header.value(), UTF_8)));
                    var shown = new HashMap<String, Object>(Map.of("partition", record.partition(), "headers", headers));
                    shown.put("timestamp", record.timestamp());
                    shown.put("key", record.key());
                    shown.put("value", record.value());
                    if (record.key() != null) {
                        shown.put("java_partition", Utils.toPositive(Utils.murmur2(record.key().getBytes(UTF_8))) % ends.size());
                    }
                    records.add(shown);
                }
            }
        }
        return records;
    }
}
