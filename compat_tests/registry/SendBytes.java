import java.util.HexFormat;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Sends values with a default producer, and prints the outcome of each: `SendBytes BOOTSTRAP TOPIC:HEX...`. */
public class SendBytes {
    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int at = 1; at < arguments.length; at++) {
                String[] parts = arguments[at].split(":");
                try {
                    producer.send(new ProducerRecord<>(parts[0], HexFormat.of().parseHex(parts[1]))).get();
                    System.out.println("appended");
                } catch (ExecutionException failure) {
                    Throwable cause = failure.getCause();
                    System.out.println(cause.getClass().getSimpleName() + ": " + cause.getMessage());
                }
            }
        }
    }
}
