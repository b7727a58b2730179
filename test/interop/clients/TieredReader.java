import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Arguments: BOOTSTRAP TOPIC LAST PASS... Prints partition 0 up to offset LAST, once for each pass.
 * A pass is ISOLATION@TIME; time 0 begins at offset 0.
 */
public class TieredReader {
    public static void main(String[] args) {
        var partition = new TopicPartition(args[1], 0);
        long last = Long.parseLong(args[2]);
        var hex = HexFormat.of();
        for (String pass : List.of(args).subList(3, args.length)) {
            long time = Long.parseLong(pass.split("@")[1]);
            Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "auto.offset.reset", "none",
                "isolation.level", pass.split("@")[0], "max.partition.fetch.bytes", 32768);
            var bytes = new ByteArrayDeserializer();
            try (var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
                consumer.assign(List.of(partition));
                consumer.seek(partition,
                    time == 0 ? 0 : consumer.offsetsForTimes(Map.of(partition, time)).get(partition).offset());
                for (long at = -1; at < last; ) {
                    for (var r : consumer.poll(Duration.ofSeconds(1))) {
                        at = r.offset();
                        System.out.println(at + " " + r.timestamp() + " " + hex.formatHex(r.key()) + " "
                            + hex.formatHex(r.value()) + " " + hex.formatHex(r.headers().lastHeader("h").value()));
                    }
                }
            }
        }
    }
}
