import java.time.Duration;
import java.util.Arrays;
import java.util.BitSet;
import java.util.HashMap;
import java.util.Scanner;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;

/**
 * Notes where each record was acknowledged and consumed, and compares that with the whole topic at the end.
 * It replaces `tools.history` here, because Python could not record millions of records at this rate.
 * The first line of its input describes the load. It answers `step=flow` with `flows` after the next acknowledgement,
 * and `step=check` with `result` and its counts.
 */
public final class KeyedLedger implements KeyedTraffic.Observer {
    private static final long PATIENCE_SECONDS = 120;
    private static final long NOWHERE = 0;

    private final KeyedTraffic.Order order;
    private final long[] acknowledgedAt;
    private final long[] consumedAt;
    private final byte[] producerOf;
    private final Semaphore acknowledgements = new Semaphore(0);
    private final AtomicInteger failures = new AtomicInteger();
    private volatile boolean sending = true;

    private KeyedLedger(KeyedTraffic.Order order) {
        this.order = order;
        acknowledgedAt = new long[order.number("most")];
        consumedAt = new long[acknowledgedAt.length];
        producerOf = new byte[acknowledgedAt.length];
    }

    public static void main(String[] arguments) {
        try {
            Scanner input = new Scanner(System.in);
            KeyedLedger ledger = new KeyedLedger(KeyedTraffic.Order.parse(input.nextLine()));
            ledger.run(input);
            ledger.check();
        } catch (Exception problem) {
            problem.printStackTrace();
            System.exit(1);  // the threads of the clients would keep the JVM running
        }
    }

    private void run(Scanner input) throws Exception {
        KeyedTraffic traffic = new KeyedTraffic(order, this);
        Thread sender = new Thread(() -> traffic.send(acknowledgedAt.length, () -> sending));
        sender.start();
        while (input.nextLine().equals("step=flow")) {
            acknowledgements.drainPermits();
            if (!acknowledgements.tryAcquire(PATIENCE_SECONDS, TimeUnit.SECONDS)) {
                throw new TimeoutException("no acknowledgement within " + PATIENCE_SECONDS + " s");
            }
            System.out.println("flows");
        }
        sending = false;
        sender.join();
        traffic.flush();
        traffic.close();
    }

    private void check() throws TimeoutException {
        BitSet stored = new BitSet();
        int doubled = 0;
        int changed = 0;
        int reordered = 0;
        int[][] lastNumbers = new int[order.number("partitions")][order.number("producers")];
        int size = order.number("size");
        var partitions = KeyedTraffic.partitions(order, 0, 1);
        try (var consumer = KeyedTraffic.consumer(order, partitions)) {
            consumer.seekToBeginning(partitions);
            var ends = new HashMap<>(consumer.endOffsets(partitions));
            long lastRead = System.nanoTime();
            while (!ends.isEmpty()) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    int number = KeyedTraffic.numberOf(record);
                    long place = place(record.partition(), record.offset());
                    if (stored.get(number)) {
                        doubled++;
                    } else if (differs(acknowledgedAt[number], place) || differs(consumedAt[number], place)
                        || !Arrays.equals(record.value(), KeyedTraffic.value(number, size))) {
                        changed++;
                    }
                    int[] lastOfProducer = lastNumbers[record.partition()];
                    if (!stored.get(number) && number < lastOfProducer[producerOf[number]]) {
                        reordered++;
                    }
                    lastOfProducer[producerOf[number]] = number;
                    stored.set(number);
                    lastRead = System.nanoTime();
                }
                ends.entrySet().removeIf(end -> consumer.position(end.getKey()) >= end.getValue());
                if (System.nanoTime() - lastRead > TimeUnit.SECONDS.toNanos(PATIENCE_SECONDS)) {
                    throw new TimeoutException("these partitions cannot be read to their ends: " + ends);
                }
            }
        }
        int acknowledged = 0;
        int lost = 0;
        for (int number = 0; number < acknowledgedAt.length; number++) {
            if (acknowledgedAt[number] != NOWHERE) {
                acknowledged++;
            }
            if ((acknowledgedAt[number] != NOWHERE || consumedAt[number] != NOWHERE) && !stored.get(number)) {
                lost++;
            }
        }
        System.out.println(
            "result " + acknowledged + " " + lost + " " + doubled + " " + reordered + " " + changed + " " + failures);
    }

    @Override
    public void sending(int number, int producer) {
        producerOf[number] = (byte) producer;
    }

    @Override
    public void acknowledged(int number, RecordMetadata metadata) {
        // The response to a repeated batch may have no offset; then the record need only exist.
        acknowledgedAt[number] = metadata.hasOffset() ? place(metadata.partition(), metadata.offset()) : -1;
        acknowledgements.release();
    }

    @Override
    public void failed(int number, Exception error) {
        if (failures.getAndIncrement() == 0) {
            error.printStackTrace();
        }
    }

    @Override
    public void consumed(int number, ConsumerRecord<byte[], byte[]> record) {
        consumedAt[number] = place(record.partition(), record.offset());
    }

    private static long place(int partition, long offset) {
        return (partition + 1L) << 40 | offset;
    }

    private static boolean differs(long notedPlace, long place) {
        return notedPlace > NOWHERE && notedPlace != place;
    }
}
