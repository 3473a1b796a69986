// Producers and consumers of the Java client. clients.py describes the commands and the answers.

import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.*;

public final class TrialClients {
    private static final Map<String, KafkaProducer<String, String>> producers = new ConcurrentHashMap<>();
    private static final Map<String, KafkaConsumer<String, String>> consumers = new ConcurrentHashMap<>();

    public static void main(String[] arguments) throws IOException {
        var threads = new HashMap<String, ExecutorService>();
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            var thread = threads.computeIfAbsent(words[1], name -> Executors.newSingleThreadExecutor());
            if (words[0].equals("close") && consumers.containsKey(words[1])) consumers.get(words[1]).wakeup();
            thread.execute(() -> obey(words[0], words[1], words));
            if (words[0].equals("close")) thread.shutdown();
        }
        System.exit(0);
    }

    static void obey(String command, String name, String[] words) {
        try {
            switch (command) {
                case "producer" -> produce(name, words[2], words[3]);
                case "send" -> producers.get(name).send(record(words, 2), (told, error) -> {
                    if (error == null) say("ack", name, words[5], told.offset());
                    else say("unknown", name, words[5], error);
                });
                case "commit", "abort" -> transact(name, words, command.equals("commit"));
                case "consumer" -> consume(name, words[2], words[3], words[4], words[5]);
                case "close" -> {
                    if (producers.containsKey(name)) producers.remove(name).close();
                    say("closed", name);
                }
                default -> throw new IllegalArgumentException(command);
            }
        } catch (Exception error) {
            say("fatal", name, error);
        }
    }

    static void produce(String name, String bootstrap, String kind) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap));
        if (kind.equals("transactional")) settings.put("transactional.id", name.split("@")[0]);
        producers.put(name, new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer()));
        if (kind.equals("transactional")) producers.get(name).initTransactions();
    }

    static ProducerRecord<String, String> record(String[] words, int at) {
        return new ProducerRecord<>(words[at], Integer.valueOf(words[at + 1]), words[at + 2], words[at + 3]);
    }

    static void transact(String name, String[] words, boolean commit) throws Exception {
        var producer = producers.get(name);
        var sent = new LinkedHashMap<String, Future<RecordMetadata>>();
        producer.beginTransaction();
        for (int at = 2; at < words.length; at += 4) sent.put(words[at + 3], producer.send(record(words, at)));
        producer.flush();
        if (commit) producer.commitTransaction();
        else producer.abortTransaction();
        for (var each : sent.entrySet()) say(commit ? "ack" : "fail", name, each.getKey(), each.getValue().get().offset());
    }

    static void consume(String name, String bootstrap, String group, String topics, String protocol) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group, "group.protocol", protocol,
            "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumers.put(name, consumer);
            consumer.subscribe(List.of(topics.split(",")));
            while (true) {
                for (var each : consumer.poll(Duration.ofSeconds(1))) {
                    say("poll", name, each.topic(), each.partition(), each.offset(), each.value());
                }
            }
        } catch (WakeupException closed) {
            consumers.remove(name);
        }
    }

    static void say(Object... words) {
        System.out.println(String.join(" ", Arrays.stream(words).map(String::valueOf).toList()).replace('\n', ' '));
    }
}
