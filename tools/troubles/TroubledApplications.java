import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Plays the roles of applications.py with Java's client, and two share groups. Arguments: CLIENT BOOTSTRAP. */
public class TroubledApplications {
    static final int POISON = 50;
    static final int STALLED = 2;
    static final Duration POLL = Duration.ofSeconds(1);
    static final ByteArrayDeserializer BYTES = new ByteArrayDeserializer();
    static String client;
    static String bootstrap;

    interface Role {
        void play() throws InterruptedException;
    }

    interface RecordHandler {
        /** Returns false to close the consumer. */
        boolean handle(KafkaConsumer<byte[], byte[]> consumer, ConsumerRecord<byte[], byte[]> record)
            throws InterruptedException;
    }

    public static void main(String[] arguments) {
        client = arguments[0];
        bootstrap = arguments[1];
        for (String kind : List.of("", "-tiered", "-diskless")) {
            start(1, () -> read("audit" + kind, "logins" + kind, Map.of(), (consumer, record) -> record.offset() < 20));
        }
        start(1, TroubledApplications::indexer);
        start(1, TroubledApplications::billing);
        start(1, TroubledApplications::shipping);
        start(2, TroubledApplications::reports);
        start(3, () -> read("scoring", "clicks", Map.of("max.poll.records", 10), (consumer, record) -> work(500)));
        Map<String, Object> committed = Map.of("isolation.level", "read_committed");
        start(1, () -> read("ledger", "postings-" + client, committed, (consumer, record) -> true));
        start(1, () -> read("healthy", "parcels", Map.of(), (consumer, record) -> true));
        start(1, TroubledApplications::etl);
        start(1, TroubledApplications::camera);
        if (client.equals("java")) {
            start(1, () -> share("mailer", "invoices", 1000, Integer.MAX_VALUE));
            start(1, () -> share("archiver", "logins", 0, 20));
        }
    }

    static void start(int threads, Role role) {
        for (int number = 0; number < threads; number++) {
            new Thread(() -> {
                try {
                    role.play();
                } catch (InterruptedException interrupted) {
                    throw new IllegalStateException(interrupted);
                }
            }).start();
        }
    }

    static boolean work(int milliseconds) throws InterruptedException {
        Thread.sleep(milliseconds);
        return true;
    }

    static Map<String, Object> settings(Map<String, Object> changes) {
        Map<String, Object> settings = new HashMap<>(changes);
        settings.put("bootstrap.servers", bootstrap);
        return settings;
    }

    static void read(String role, String topic, Map<String, Object> changes, RecordHandler handler)
        throws InterruptedException {
        Map<String, Object> settings = settings(changes);
        settings.put("group.id", role + "-" + client);
        settings.putIfAbsent("auto.offset.reset", "earliest");
        settings.put("group.protocol", client.endsWith("-new") ? "consumer" : "classic");
        try (var consumer = new KafkaConsumer<>(settings, BYTES, BYTES)) {
            consumer.subscribe(List.of(topic));
            while (true) {
                for (var record : consumer.poll(POLL)) {
                    if (!handler.handle(consumer, record)) return;
                }
            }
        }
    }

    static boolean commit(KafkaConsumer<byte[], byte[]> consumer, ConsumerRecord<byte[], byte[]> record) {
        var partition = new TopicPartition(record.topic(), record.partition());
        try {
            consumer.commitSync(Map.of(partition, new OffsetAndMetadata(record.offset() + 1)));
        } catch (KafkaException refusal) {
            System.out.println("not committed: " + refusal);
        }
        return true;
    }

    static void indexer() throws InterruptedException {
        Map<String, Object> small =
            Map.of("auto.offset.reset", "latest", "max.poll.records", 5, "max.partition.fetch.bytes", 1000);
        read("indexer", "pages", small, (consumer, record) -> work(1000));
    }

    static void billing() throws InterruptedException {
        do {
            read("billing", "invoices", Map.of("enable.auto.commit", false),
                (consumer, record) -> record.offset() != POISON && commit(consumer, record));
        } while (work(20_000));
    }

    static void shipping() throws InterruptedException {
        read("shipping", "parcels", Map.of(), (consumer, record) -> {
            if (record.partition() == STALLED && record.offset() >= 10) {
                consumer.pause(List.of(new TopicPartition("parcels", STALLED)));
            }
            return true;
        });
    }

    static void reports() throws InterruptedException {
        Map<String, Object> limits =
            Map.of("enable.auto.commit", false, "max.poll.interval.ms", 10_000, "max.poll.records", 1);
        read("reports", "parcels", limits,
            (consumer, record) -> work(record.offset() >= 10 ? 13_000 : 0) && commit(consumer, record));
    }

    static void share(String role, String topic, int workMs, int count) throws InterruptedException {
        var settings = settings(
            Map.of("group.id", role + "-" + client, "max.poll.records", 5, "share.acquire.mode", "record_limit"));
        try (var consumer = new KafkaShareConsumer<>(settings, BYTES, BYTES)) {
            consumer.subscribe(List.of(topic));
            for (int handled = 0; handled < count; consumer.commitSync()) {
                int records = consumer.poll(POLL).count();
                work(records * workMs);
                handled += records;
            }
        }
    }

    static KafkaProducer<byte[], byte[]> producer(Map<String, Object> changes) {
        return new KafkaProducer<>(settings(changes), new ByteArraySerializer(), new ByteArraySerializer());
    }

    static void etl() throws InterruptedException {
        var producer = producer(Map.of("transactional.id", "etl-" + client, "transaction.timeout.ms", 900_000));
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>("postings-" + client, new byte[1]));
        Thread.currentThread().join();
    }

    static void camera() throws InterruptedException {
        var producer = producer(Map.of("client.id", "camera-" + client));
        do {
            producer.send(new ProducerRecord<>("photos-" + client, new byte[5000]));
        } while (work(2000));
    }
}
