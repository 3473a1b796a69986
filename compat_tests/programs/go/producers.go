//go:build producers

// Go's producers for cluster/test_leader_moves.py, which describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

type sender func(number string)

func report(topic string, number any, err error) {
	outcome := "ok"
	if err != nil {
		outcome = strconv.Quote(err.Error())
	}
	fmt.Printf("%s %s %s\n", topic, number, outcome)
}

func franzSender(brokers []string, topic string) sender {
	client := must(kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic)))
	return func(number string) {
		client.Produce(context.Background(), kgo.StringRecord(number), func(_ *kgo.Record, err error) {
			report(topic, number, err)
		})
	}
}

func saramaSender(brokers []string, topic string) sender {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	producer := must(sarama.NewAsyncProducer(brokers, config))
	go func() {
		for {
			select {
			case message := <-producer.Successes():
				report(topic, message.Value, nil)
			case failure := <-producer.Errors():
				report(topic, failure.Msg.Value, failure.Err)
			}
		}
	}()
	return func(number string) {
		producer.Input() <- &sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(number)}
	}
}

func kafkaGoSender(brokers []string, topic string) sender {
	writer := &kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic, Async: true}
	writer.Completion = func(messages []kafka.Message, err error) {
		for _, message := range messages {
			report(topic, message.Value, err)
		}
	}
	return func(number string) {
		if err := writer.WriteMessages(context.Background(), kafka.Message{Value: []byte(number)}); err != nil {
			report(topic, number, err)
		}
	}
}

func main() {
	senders := map[string]func([]string, string) sender{
		"franz-go": franzSender,
		"sarama":   saramaSender,
		"kafka-go": kafkaGoSender,
	}
	for _, topic := range os.Args[2:] {
		send := senders[topic](strings.Split(os.Args[1], ","), topic)
		go func() {
			for number := 0; ; number++ {
				send(strconv.Itoa(number))
				time.Sleep(100 * time.Millisecond)
			}
		}()
	}
	select {}
}
