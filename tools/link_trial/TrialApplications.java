import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;

/**
 * The Java side of `applications.py`. Both programs run until their input ends.
 *
 * <p>`share BOOTSTRAP NAME` prints the jobs of the topic NAME. `streams BOOTSTRAP NAME PROTOCOL STATE_DIRECTORY`
 * counts the words of NAME-in into NAME-out, exactly once.
 */
public class TrialApplications {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.put("bootstrap.servers", arguments[1]);
        var input = new Thread(() -> new java.util.Scanner(System.in).hasNextLine());
        input.start();
        if (arguments[0].equals("share")) {
            work(settings, arguments[2], input);
        } else {
            settings.put("group.protocol", arguments[3]);
            settings.put("state.dir", arguments[4]);
            count(settings, arguments[2], input);
        }
    }

    static void work(Properties settings, String name, Thread input) {
        settings.put("group.id", name);
        try (var worker = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            worker.subscribe(List.of(name));
            while (input.isAlive()) {
                worker.poll(Duration.ofMillis(300)).forEach(job -> System.out.println("job " + job.value()));
            }
            worker.commitSync();
        }
    }

    static void count(Properties settings, String name, Thread input) throws InterruptedException {
        settings.put("application.id", name);
        settings.put("processing.guarantee", "exactly_once_v2");
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        builder.stream(name + "-in", Consumed.with(text, text))
            .groupBy((key, word) -> word, Grouped.with(text, text))
            .count()
            .toStream()
            .mapValues(String::valueOf)
            .to(name + "-out", Produced.with(text, text));
        var streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        input.join();
        streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
    }

    /** A source connector that writes 0, 1, 2, and so on, and continues behind its stored offset. */
    public static class Numbers extends SourceConnector {
        private Map<String, String> settings;

        public String version() { return "1"; }
        public void start(Map<String, String> settings) { this.settings = settings; }
        public void stop() {}
        public ConfigDef config() { return new ConfigDef(); }
        public Class<? extends Task> taskClass() { return NumbersTask.class; }
        public List<Map<String, String>> taskConfigs(int most) { return List.of(settings); }
    }

    public static class NumbersTask extends SourceTask {
        private static final Map<String, String> PARTITION = Map.of("numbers", "all");
        private String topic;
        private long next;

        public String version() { return "1"; }
        public void stop() {}

        public void start(Map<String, String> settings) {
            topic = settings.get("topic");
            var stored = context.offsetStorageReader().offset(PARTITION);
            next = stored == null ? 0 : (Long) stored.get("last") + 1;
        }

        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(20);
            long number = next++;
            return List.of(new SourceRecord(PARTITION, Map.of("last", number), topic, Schema.STRING_SCHEMA, "" + number));
        }
    }
}
