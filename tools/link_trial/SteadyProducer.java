// A producer of the Java client without settings, at a steady rate. steady_producer.py describes arguments and output.

import java.io.IOException;
import java.util.Map;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;

public final class SteadyProducer {
    public static void main(String[] arguments) throws InterruptedException {
        String topic = arguments[1], name = arguments[2], padding = "x".repeat(200);
        double rate = Double.parseDouble(arguments[3]);
        var lines = new StringBuffer();
        var reading = new Thread(() -> {
            try {
                System.in.readAllBytes();
            } catch (IOException error) {
                error.printStackTrace();
            }
        });
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.partitionsFor(topic);
            reading.start();
            System.out.println("ready");
            long began = System.nanoTime();
            for (long next = 0; reading.isAlive(); Thread.sleep(2)) {
                while (next < (System.nanoTime() - began) * rate / 1e9) {
                    long number = next++, sent = System.currentTimeMillis();
                    var record = new ProducerRecord<>(topic, "k" + number % 997, name + " " + number + " " + padding);
                    producer.send(record, (place, error) -> lines.append(
                        number + " " + place.partition() + " " + place.offset() + " " + sent + " "
                            + System.currentTimeMillis() + "\n"));
                }
            }
        }
        System.out.print(lines);
    }
}
