import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Java's consumers for cluster/test_consumer_moves.py, which describes the arguments and the output. */
public class Consumers {
    public static void main(String[] arguments) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> System.out.println(thread.getName() + " error " + error));
        for (String group : Arrays.copyOfRange(arguments, 1, arguments.length)) {
            new Thread(() -> consume(arguments[0], group), group).start();
        }
    }

    private static void consume(String bootstrap, String group) {
        boolean isSync = group.endsWith("-sync");
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", bootstrap,
                "group.id", group,
                "group.protocol", group.endsWith("-848") ? "consumer" : "classic",
                "enable.auto.commit", !isSync);
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("feed"), new ConsumerRebalanceListener() {
            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                System.out.println(group + " rebalance ");
            }
        });

        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(group + " record " + record.value()));
            if (isSync) {
                consumer.commitSync();
            }
        }
    }
}
