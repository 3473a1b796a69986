import java.util.Arrays;
import java.util.Scanner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;

/**
 * Times one load for each line of its input; `load.py` describes the lines.
 * Latency counts from the time at which a record was due, so a broker that falls behind cannot hide it.
 */
public final class KeyedLatency implements KeyedTraffic.Observer {
    /** Milliseconds for each record that counts. A record that never arrives keeps an infinite time. */
    private static final class Times {
        final double[] milliseconds;
        final CountDownLatch missing;

        Times(int count) {
            milliseconds = new double[count];
            Arrays.fill(milliseconds, Double.POSITIVE_INFINITY);
            missing = new CountDownLatch(count);
        }

        String percentiles() {
            double[] sorted = milliseconds.clone();
            Arrays.sort(sorted);
            return sorted[sorted.length / 2] + " " + sorted[(int) (sorted.length * 0.99)];
        }
    }

    private final int uncounted;
    private final int counted;
    private final Times acknowledgements;
    private final Times deliveries;
    private volatile KeyedTraffic traffic;
    private volatile Exception failure;

    private KeyedLatency(KeyedTraffic.Order order) {
        uncounted = order.number("uncounted");
        counted = order.number("counted");
        acknowledgements = new Times(counted);
        deliveries = new Times(counted);
    }

    public static void main(String[] arguments) throws Exception {
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
            KeyedTraffic.Order order = KeyedTraffic.Order.parse(input.nextLine());
            new KeyedLatency(order).run(order);
        }
    }

    private void run(KeyedTraffic.Order order) throws Exception {
        String result;
        try (KeyedTraffic opened = new KeyedTraffic(order, this)) {
            traffic = opened;
            long deadline = opened.dueNanos(uncounted + counted) + order.number("grace_ms") * 1_000_000L;
            opened.send(uncounted, () -> System.nanoTime() < deadline);
            System.out.println("begin");
            opened.send(uncounted + counted, () -> System.nanoTime() < deadline);
            acknowledgements.missing.await(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
            deliveries.missing.await(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
            System.out.println("end");
            if (failure != null) {
                throw failure;
            }
            long acknowledged = counted - acknowledgements.missing.getCount();
            result = acknowledged + " " + acknowledgements.percentiles() + " " + deliveries.percentiles();
        }
        System.out.println("result " + result);
    }

    @Override
    public void acknowledged(int number, RecordMetadata place) {
        note(acknowledgements, number);
    }

    @Override
    public void failed(int number, Exception error) {
        failure = error;
    }

    @Override
    public void consumed(int number, ConsumerRecord<byte[], byte[]> record) {
        note(deliveries, number);
    }

    private void note(Times times, int number) {
        if (number >= uncounted) {
            times.milliseconds[number - uncounted] = (System.nanoTime() - traffic.dueNanos(number)) / 1e6;
            times.missing.countDown();
        }
    }
}
