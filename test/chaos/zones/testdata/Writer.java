import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Does what writer.py does, with the Java producer. */
public class Writer {
    public static void main(String[] args) throws InterruptedException {
        var settings = new Properties();
        for (int i = 2; i < args.length; i++) {
            var setting = args[i].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        while (true) {
            for (int partition = 0; partition < Integer.parseInt(args[1]); partition++) {
                producer.send(new ProducerRecord<>(args[0], partition, null, "x"), (record, error) -> {
                    if (error == null) {
                        System.out.println(record.partition());
                    }
                });
            }
            Thread.sleep(250);
        }
    }
}
