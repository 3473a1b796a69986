import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Java's producers for cluster/test_leader_moves.py, which describes the arguments and the output. */
public class Producers {
    private static final Map<String, Map<String, Object>> SETTINGS = Map.of(
            "java", Map.of(),
            "java-acks0", Map.of("acks", "0"),
            "java-acks1", Map.of("acks", "1"),
            "java-retries0", Map.of("retries", 0));

    public static void main(String[] arguments) {
        for (String topic : Arrays.copyOfRange(arguments, 1, arguments.length)) {
            Map<String, Object> settings = new HashMap<>(SETTINGS.get(topic));
            settings.put("bootstrap.servers", arguments[0]);
            var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
            var next = new AtomicInteger();

            Runnable send = () -> {
                String number = String.valueOf(next.getAndIncrement());
                producer.send(
                        new ProducerRecord<>(topic, number),
                        (metadata, error) -> System.out.println(topic + " " + number + " " + (error == null ? "ok" : error)));
            };
            Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(send, 0, 100, TimeUnit.MILLISECONDS);
        }
    }
}
