import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Producers and consumers of one topic. Records are numbered, and are due at an even rate. */
final class KeyedTraffic implements AutoCloseable {
    /** Is called by the threads of the clients. */
    interface Observer {
        default void sending(int number, int producer) {}

        void acknowledged(int number, RecordMetadata place);

        void failed(int number, Exception error);

        void consumed(int number, ConsumerRecord<byte[], byte[]> record);
    }

    /** A line of words such as `rate=10000`, with tabs between them. Names with a dot are settings of the clients. */
    record Order(Map<String, String> words) {
        static Order parse(String line) {
            Map<String, String> words = new HashMap<>();
            for (String word : line.split("\t")) {
                String[] nameAndValue = word.split("=", 2);
                words.put(nameAndValue[0], nameAndValue[1]);
            }
            return new Order(words);
        }

        String topic() {
            return words.get("topic");
        }

        int number(String name) {
            return Integer.parseInt(words.get(name));
        }

        Map<String, Object> settings() {
            Map<String, Object> settings = new HashMap<>(words);
            settings.keySet().removeIf(name -> !name.contains("."));
            return settings;
        }
    }

    private static final byte[] TRACE =
        "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01".getBytes(StandardCharsets.US_ASCII);
    private static final byte[] TEXT = text(1 << 20);
    private static final int KEYS = 100_000;
    /** A shorter sleep costs more CPU time than the records that are due in it. */
    private static final long SHORTEST_SLEEP_NANOS = 500_000;

    private final Order order;
    private final Observer observer;
    private final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    private final List<KafkaConsumer<byte[], byte[]>> consumers = new ArrayList<>();
    private final List<Thread> threads = new ArrayList<>();
    private final Random random = new Random(1);
    private final long openedMillis = System.currentTimeMillis();
    private final int rate;
    private final int size;
    private final long beganNanos;
    private int sent;

    /** Connects all clients. The consumers start at the end of the topic. */
    KeyedTraffic(Order order, Observer observer) {
        this.order = order;
        this.observer = observer;
        rate = order.number("rate");
        size = order.number("size");
        int count = order.number("consumers");
        for (int first = 0; first < count; first++) {
            List<TopicPartition> partitions = partitions(order, first, count);
            var consumer = consumer(order, partitions);
            consumer.seekToEnd(partitions);
            partitions.forEach(consumer::position);
            consumers.add(consumer);
            threads.add(new Thread(() -> consume(consumer)));
        }
        while (producers.size() < order.number("producers")) {
            var producer = new KafkaProducer<>(order.settings(), new ByteArraySerializer(), new ByteArraySerializer());
            producer.partitionsFor(order.topic());
            producers.add(producer);
        }
        threads.forEach(Thread::start);
        beganNanos = System.nanoTime();
    }

    static List<TopicPartition> partitions(Order order, int first, int step) {
        List<TopicPartition> partitions = new ArrayList<>();
        for (int index = first; index < order.number("partitions"); index += step) {
            partitions.add(new TopicPartition(order.topic(), index));
        }
        return partitions;
    }

    static KafkaConsumer<byte[], byte[]> consumer(Order order, List<TopicPartition> partitions) {
        var consumer = new KafkaConsumer<>(order.settings(), new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions);
        return consumer;
    }

    /** Returns the value of a record: its number, then text that compresses about as well as JSON. */
    static byte[] value(int number, int size) {
        int from = (int) (number * 7919L % (TEXT.length - size));
        byte[] value = Arrays.copyOfRange(TEXT, from, from + size);
        ByteBuffer.wrap(value).putInt(number);
        return value;
    }

    static int numberOf(ConsumerRecord<byte[], byte[]> record) {
        return ByteBuffer.wrap(record.value()).getInt();
    }

    long dueNanos(int number) {
        return beganNanos + number * 1_000_000_000L / rate;
    }

    /** Sends each record when it is due, until `count` are sent in all or `goesOn` returns false. */
    void send(int count, BooleanSupplier goesOn) {
        while (sent < count && goesOn.getAsBoolean()) {
            long early = dueNanos(sent) - System.nanoTime();
            if (early > 0) {
                LockSupport.parkNanos(Math.max(early, SHORTEST_SLEEP_NANOS));
            } else {
                send(sent++);
            }
        }
    }

    void flush() {
        producers.forEach(KafkaProducer::flush);
    }

    @Override
    public void close() throws InterruptedException {
        producers.forEach(producer -> producer.close(Duration.ZERO));
        consumers.forEach(KafkaConsumer::wakeup);
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private void send(int number) {
        byte[] key = ("customer-" + random.nextInt(KEYS)).getBytes(StandardCharsets.US_ASCII);
        var record = new ProducerRecord<>(order.topic(), key, value(number, size));
        record.headers().add("traceparent", TRACE);
        int producer = random.nextInt(producers.size());
        observer.sending(number, producer);
        producers.get(producer).send(record, (place, error) -> {
            if (error == null) {
                observer.acknowledged(number, place);
            } else {
                observer.failed(number, error);
            }
        });
    }

    private void consume(KafkaConsumer<byte[], byte[]> consumer) {
        try (consumer) {
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    // A broker that was behind may still append records of the load before this one.
                    if (record.timestamp() >= openedMillis) {
                        observer.consumed(numberOf(record), record);
                    }
                }
            }
        } catch (WakeupException closing) {
            return;
        }
    }

    private static byte[] text(int size) {
        String[] names = {"order", "customer", "article", "quantity", "price_cents", "warehouse", "created_at"};
        Random random = new Random(1);
        StringBuilder text = new StringBuilder();
        while (text.length() < size) {
            text.append('"').append(names[random.nextInt(names.length)]).append("\": ");
            text.append(random.nextInt(1_000_000)).append(", ");
        }
        return text.toString().getBytes(StandardCharsets.US_ASCII);
    }
}
