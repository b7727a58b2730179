import java.io.FileReader;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.*;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.*;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies the topic "events" to the topic "enriched" in upper case, exactly once.
 * Argument: a file of client properties. It exits when the job fails.
 */
public class Enrich {
    public static void main(String[] args) throws Exception {
        var client = new Properties();
        client.load(new FileReader(args[0]));
        var source = KafkaSource.<String>builder().setProperties(client).setTopics("events").setGroupId("enrich")
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        var sink = KafkaSink.<String>builder().setKafkaProducerConfig(client).setProperty("transaction.timeout.ms", "900000")
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("enrich")
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder().setTopic("enriched")
                .setValueSerializationSchema(new SimpleStringSchema()).build())
            .build();

        var config = new Configuration().set(RestartStrategyOptions.RESTART_STRATEGY, "none");
        var env = StreamExecutionEnvironment.createLocalEnvironment(1, config).enableCheckpointing(2000);
        env.fromSource(source, WatermarkStrategy.noWatermarks(), "events").map(String::toUpperCase).sinkTo(sink);
        env.execute();
    }
}
