// Runs three members of a group until it is killed: Members <bootstrap> <name> [setting=value].
// Each handled record is a line with its partition and offset.

import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public final class Members {
    static Map<String, Object> settings(String[] arguments) {
        var settings = new HashMap<String, Object>(Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[1], "auto.offset.reset", "earliest",
            "key.deserializer", ByteArrayDeserializer.class, "value.deserializer", ByteArrayDeserializer.class));
        for (String setting : Arrays.copyOfRange(arguments, 2, arguments.length)) {
            settings.put(setting.split("=")[0], setting.split("=")[1]);
        }
        if (!settings.containsKey("group.protocol")) {
            settings.put("heartbeat.interval.ms", "300");
        }
        return settings;
    }

    static void handle(ConsumerRecord<byte[], byte[]> record) {
        System.out.println(record.partition() + " " + record.offset());
    }

    public static void main(String[] arguments) {
        for (int member = 0; member < 3; member++) {
            new Thread(() -> {
                var consumer = new KafkaConsumer<byte[], byte[]>(settings(arguments));
                consumer.subscribe(List.of(arguments[1]), new ConsumerRebalanceListener() {
                    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

                    // A cooperative member reads on after its automatic commit, until it has its new assignment.
                    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                        if (String.join(" ", arguments).contains("CooperativeStickyAssignor")) {
                            consumer.commitSync();
                        }
                    }
                });
                while (true) {
                    consumer.poll(Duration.ofMillis(200)).forEach(Members::handle);
                }
            }).start();
        }
    }
}
