import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.net.http.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;
import org.junit.jupiter.api.Test;

class FailoverTest {
    @Test
    void aRecordSurvivesItsLeader() throws Exception {
        var sprawl = new ProcessBuilder("sprawl", "start", "--temporary", "--nodes", "3")
                .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        var cluster = new ObjectMapper().readTree(sprawl.inputReader().readLine());
        var settings = Map.<String, Object>of("bootstrap.servers", cluster.get("bootstrap_servers").asText(),
                "group.id", "billing", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("orders", "two books")).get();
            var kill = HttpRequest.newBuilder(URI.create(cluster.get("control_url").asText() + "/topics/orders/0/leader/kill"))
                    .POST(HttpRequest.BodyPublishers.noBody()).build();
            assertEquals(200, HttpClient.newHttpClient().send(kill, HttpResponse.BodyHandlers.discarding()).statusCode());
            consumer.subscribe(List.of("orders"));
            assertEquals("two books", consumer.poll(Duration.ofSeconds(60)).iterator().next().value());
        } finally {
            sprawl.destroy();
        }
    }
}
