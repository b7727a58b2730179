import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A worker of queue_test.go. Arguments: bootstrap servers, group, and the database's file. */
public class QueueWorker {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", args[0], "group.id", args[1], "share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("jobs"));
            while (true) {
                for (var job : consumer.poll(Duration.ofMillis(100))) {
                    boolean up = Files.exists(Path.of(args[2]));
                    long age = System.currentTimeMillis() - job.timestamp();
                    System.out.println(job.offset() + " " + job.deliveryCount().orElseThrow() + " " + age + " " + up);
                    consumer.acknowledge(job, up ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE);
                }
            }
        }
    }
}
