// Runs a few busy producers and consumers.
//
// It prints an empty line when the measured period starts and when it ends, and then the result in JSON.
// Latency counts from the time at which a record was due, so a slow broker cannot hide its backlog.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const leadIn = 2 * time.Second // covers the logins and the first fetches

type job struct {
	address
	Topic                                        string
	Partitions, Producers, Consumers, Rate, Size int
	Keyed                                        bool
	Seconds                                      float64
	Seed                                         int64
}

type run struct {
	job
	start, end time.Time
	produced   atomic.Int64
	lock       sync.Mutex
	latencies  []float64
}

func (r *run) consume(number int, since time.Time) {
	offsets := map[int32]kgo.Offset{}
	for partition := number; partition < r.Partitions; partition += r.Consumers {
		offsets[int32(partition)] = kgo.NewOffset().AfterMilli(since.UnixMilli())
	}
	client := r.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{r.Topic: offsets}))

	for {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		now := time.Now()

		r.lock.Lock()
		for record := range fetches.RecordsAll() {
			due := time.Unix(0, int64(binary.BigEndian.Uint64(record.Value)))
			if !due.Before(r.start) {
				r.latencies = append(r.latencies, now.Sub(due).Seconds()*1000)
			}
		}
		r.lock.Unlock()
	}
}

// produce sends records with exponentially distributed intervals.
func (r *run) produce(number int) {
	client := r.client(
		kgo.DefaultProduceTopic(r.Topic), kgo.ProducerLinger(linger), kgo.ProducerBatchCompression(kgo.NoCompression()),
	)
	random := rand.New(rand.NewSource(r.Seed*1000 + int64(number)))
	interval := float64(time.Second) * float64(r.Producers) / float64(r.Rate)

	for due := time.Now(); due.Before(r.end); due = due.Add(time.Duration(random.ExpFloat64() * interval)) {
		if early := time.Until(due); early > 0 {
			time.Sleep(max(early, time.Millisecond))
		}

		record := &kgo.Record{Value: make([]byte, r.Size)}
		binary.BigEndian.PutUint64(record.Value, uint64(due.UnixNano()))
		if r.Keyed {
			record.Key = strconv.AppendInt(nil, random.Int63n(1e6), 10)
		}
		if due.UnixNano() >= r.start.UnixNano() {
			r.produced.Add(1)
		}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(context.Background()))
}

// sortedLatencies waits until every measured record has been consumed.
func (r *run) sortedLatencies() []float64 {
	for ; ; time.Sleep(20 * time.Millisecond) {
		r.lock.Lock()
		latencies := r.latencies
		r.lock.Unlock()
		if int64(len(latencies)) >= r.produced.Load() {
			return slices.Sorted(slices.Values(latencies))
		}
	}
}

func runRecords(job []byte) {
	var r run
	check(json.Unmarshal(job, &r.job))
	launch := time.Now()
	r.start = launch.Add(leadIn)
	r.end = r.start.Add(time.Duration(r.Seconds * float64(time.Second)))
	time.AfterFunc(time.Until(r.end)+timeout, func() { log.Fatalf("records were not consumed within %s", timeout) })

	for number := range r.Consumers {
		go r.consume(number, launch)
	}
	var producers sync.WaitGroup
	for number := range r.Producers {
		producers.Go(func() { r.produce(number) })
	}

	for _, moment := range []time.Time{r.start, r.end} {
		time.Sleep(time.Until(moment))
		fmt.Println()
	}

	producers.Wait()
	latencies := r.sortedLatencies()
	count := len(latencies)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"records": count, "p50_ms": latencies[count/2], "p99_ms": latencies[count*99/100],
	}))
}
