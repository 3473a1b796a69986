// Producers and consumers of franz-go. clients.py describes the commands and the answers.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	producers, closers := map[string]*kgo.Client{}, map[string]context.CancelFunc{}
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		words := strings.Fields(commands.Text())
		name := words[1]
		switch words[0] {
		case "producer":
			producers[name] = client(words[2], kgo.RecordPartitioner(kgo.ManualPartitioner()),
				kgo.ProducerBatchCompression(kgo.GzipCompression()))
		case "send":
			send(producers[name], name, words)
		case "consumer":
			open, cancel := context.WithCancel(context.Background())
			closers[name] = cancel
			go consume(open, name, client(words[2], kgo.ConsumerGroup(words[3]),
				kgo.ConsumeTopics(strings.Split(words[4], ",")...), kgo.FetchIsolationLevel(kgo.ReadCommitted())))
		case "close":
			if producer := producers[name]; producer != nil {
				go finish(name, producer, producer.Flush)
			} else {
				closers[name]()
			}
		}
	}
}

func client(bootstrap string, options ...kgo.Opt) *kgo.Client {
	made, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(bootstrap, ",")...))...)
	if err != nil {
		panic(err)
	}
	return made
}

func send(producer *kgo.Client, name string, words []string) {
	partition, _ := strconv.Atoi(words[3])
	record := &kgo.Record{Topic: words[2], Partition: int32(partition), Key: []byte(words[4]), Value: []byte(words[5])}
	producer.Produce(context.Background(), record, func(told *kgo.Record, err error) {
		if err == nil {
			fmt.Println("ack", name, words[5], told.Offset)
		} else {
			fmt.Println("unknown", name, words[5], err)
		}
	})
}

func consume(open context.Context, name string, consumer *kgo.Client) {
	for open.Err() == nil {
		fetches := consumer.PollFetches(open)
		fetches.EachRecord(func(each *kgo.Record) {
			fmt.Println("poll", name, each.Topic, each.Partition, each.Offset, string(each.Value))
		})
		if open.Err() == nil {
			fetches.EachError(func(topic string, index int32, err error) { fmt.Fprintln(os.Stderr, name, topic, index, err) })
		}
	}
	finish(name, consumer, consumer.CommitUncommittedOffsets)
}

func finish(name string, open *kgo.Client, last func(context.Context) error) {
	if err := last(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, name, err)
	}
	open.Close()
	fmt.Println("closed", name)
}
