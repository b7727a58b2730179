import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Three workers of share_distribution_test.go. Arguments: bootstrap servers, group and topic, max.poll.records. */
public class SleepingWorkers {
    public static void main(String[] args) {
        for (int i = 0; i < 3; i++) {
            new Thread(() -> work(args)).start();
        }
    }

    static void work(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", args[1], "max.poll.records", args[2]);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[1]));
            while (true) {
                for (var job : consumer.poll(Duration.ofSeconds(1))) {
                    long end = System.nanoTime() + Long.parseLong(job.value()) * 1_000_000;
                    while (System.nanoTime() < end) {
                        LockSupport.parkNanos(end - System.nanoTime());
                    }
                    System.out.print('.');
                }
                System.out.flush();
            }
        }
    }
}
