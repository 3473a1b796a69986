//go:build consumers

// Go's consumers for cluster/test_consumer_moves.py, which describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const feed = "feed"

func report(group, event string, details any) {
	fmt.Printf("%s %s %s\n", group, event, details)
}

func consumeWithFranz(brokers []string, group string) {
	assigned := func(context.Context, *kgo.Client, map[string][]int32) { report(group, "rebalance", "") }
	client := must(kgo.NewClient(
		kgo.SeedBrokers(brokers...), kgo.ConsumerGroup(group), kgo.ConsumeTopics(feed), kgo.OnPartitionsAssigned(assigned),
	))
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { report(group, "error", err) })
		fetches.EachRecord(func(record *kgo.Record) { report(group, "record", record.Value) })
	}
}

type saramaHandler struct{ group string }

func (handler saramaHandler) Setup(sarama.ConsumerGroupSession) error {
	report(handler.group, "rebalance", "")
	return nil
}

func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handler saramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		report(handler.group, "record", message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}

func consumeWithSarama(brokers []string, group string) {
	consumer := must(sarama.NewConsumerGroup(brokers, group, sarama.NewConfig()))
	for {
		if err := consumer.Consume(context.Background(), []string{feed}, saramaHandler{group}); err != nil {
			report(group, "error", err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func consumeWithKafkaGo(brokers []string, group string) {
	logger := kafka.LoggerFunc(func(format string, _ ...any) {
		if strings.HasPrefix(format, "subscribed to") {
			report(group, "rebalance", "")
		}
	})
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, GroupID: group, Topic: feed, Logger: logger})
	for {
		if message, err := reader.ReadMessage(context.Background()); err != nil {
			report(group, "error", err)
		} else {
			report(group, "record", message.Value)
		}
	}
}

func main() {
	consumers := map[string]func([]string, string){
		"franz-go": consumeWithFranz,
		"sarama":   consumeWithSarama,
		"kafka-go": consumeWithKafkaGo,
	}
	for _, group := range os.Args[2:] {
		go consumers[group](strings.Split(os.Args[1], ","), group)
	}
	select {}
}
