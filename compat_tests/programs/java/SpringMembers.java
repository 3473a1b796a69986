// Members.java, in a listener container of Spring Kafka.

import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.*;

public final class SpringMembers {
    public static void main(String[] arguments) {
        var properties = new ContainerProperties(arguments[1]);
        properties.setMessageListener((MessageListener<byte[], byte[]>) Members::handle);
        var factory = new DefaultKafkaConsumerFactory<byte[], byte[]>(Members.settings(arguments));
        var container = new ConcurrentMessageListenerContainer<>(factory, properties);
        container.setConcurrency(3);
        container.start();
    }
}
