//go:build table

// Reads partition 0 with kafka-go, for compaction/test_compacted_topics.py. Arguments: address, topic, last offset.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"

	"github.com/segmentio/kafka-go"
)

func main() {
	last := must(strconv.ParseInt(os.Args[3], 10, 64))
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{os.Args[1]}, Topic: os.Args[2]})
	for {
		message := must(reader.ReadMessage(context.Background()))
		value := string(message.Value)
		if value == "" {
			value = "NULL"
		}
		fmt.Printf("%s\t%s\n", message.Key, value)
		if message.Offset >= last {
			return
		}
	}
}
