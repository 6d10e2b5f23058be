import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;

/** Runs jobs one at a time, outside the client's callback thread, and reports their results. */
final class JobLoop {
    static final String SERVERS = System.getenv().getOrDefault("MQTT_SERVERS", "mqtt://localhost:1883");
    static final String FILTER = System.getenv().getOrDefault("MQTT_FILTER", "$worker/jobs/#");
    static final String USERNAME = System.getenv("MQTT_USERNAME");
    static final String PASSWORD = System.getenv().getOrDefault("MQTT_PASSWORD", "");
    static final long TIMEOUT_MS = 10_000;
    /** Well below the queue's ack timeout. */
    private static final long EXTEND_INTERVAL_MS = 1_000;

    /** Publishes a message, and waits until it is sent (QoS 0) or acknowledged (QoS 1). */
    interface Publisher {
        void publish(String topic, byte[] payload, int qos) throws Exception;
    }

    /** The topic is $worker/QUEUE/JOB-ID/ATTEMPT/TOPIC. */
    private record Job(String topic, String payload) {}

    private final BlockingQueue<Job> jobs = new LinkedBlockingQueue<>();
    private final ExecutorService executor = Executors.newSingleThreadExecutor();
    private volatile boolean stopping;

    JobLoop() {
        // If the main thread dies, the client's threads would keep taking jobs that nothing runs.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
    }

    /**
     * Replace this with your code. It sleeps for {@code payload} milliseconds; "flaky" fails once.
     *
     * @throws IllegalArgumentException if no retry can fix the failure
     */
    private static Void work(String payload, String attempt) throws Exception {
        if (payload.matches("\\d+")) Thread.sleep(Long.parseLong(payload));
        else if (!payload.equals("flaky")) throw new IllegalArgumentException("not a duration: " + payload);
        else if (attempt.equals("1")) throw new IOException("service unavailable");
        return null;
    }

    /** Never blocks: the queue's prefetch bounds the number of jobs. */
    void add(String topic, byte[] payload) {
        jobs.add(new Job(topic, new String(payload, UTF_8)));
    }

    /** Drops the prefetched jobs of a lost connection, which the broker redelivers. */
    void clear() {
        jobs.clear();
    }

    /** On SIGTERM, finishes the current job and disconnects, which returns the others without using an attempt. */
    void run(Publisher publisher, AutoCloseable disconnect) throws Exception {
        var loop = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            try {
                loop.join();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }));
        while (!stopping) {
            var job = jobs.poll(200, MILLISECONDS);
            if (job != null) run(job, publisher);
        }
        disconnect.close();
    }

    private void run(Job job, Publisher publisher) throws InterruptedException {
        System.out.println("start " + job.topic());
        var result = executor.submit(() -> work(job.payload(), job.topic().split("/")[3]));
        String verb = null;
        String reason = "";
        while (verb == null) {
            try {
                result.get(EXTEND_INTERVAL_MS, MILLISECONDS);
                verb = "done";
            } catch (TimeoutException e) {
                send(publisher, job.topic() + "/extend", "", 0);
            } catch (ExecutionException e) {
                verb = e.getCause() instanceof IllegalArgumentException ? "fail" : "retry";
                reason = String.valueOf(e.getCause().getMessage());
            }
        }
        System.out.println(verb + " " + job.topic() + " " + reason);
        send(publisher, job.topic() + "/" + verb, reason, 1);
    }

    private static void send(Publisher publisher, String topic, String payload, int qos) {
        try {
            publisher.publish(topic, payload.getBytes(UTF_8), qos);
        } catch (Exception e) {
            // If the answer is lost, the broker redelivers the job.
            System.err.println("cannot publish to " + topic + ": " + e);
        }
    }
}
