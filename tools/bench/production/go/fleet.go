// Runs many small clients with the timers of Java and librdkafka, beside a probe: an unrelated application.
//
// It prints a report in JSON when all consumers have joined their groups, and another one for each line of input.
// A report covers the time since the last line "reset". The clients leave at the end of the input.
package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const (
	probeRate = 20
	groupSize = 3
)

type fleetJob struct {
	address
	Scenario, Prefix, ProbeTopic, WideTopic string
	Topics                                  []string
	Partitions, Clients                     int
	Rate                                    float64
	Seed                                    int64
}

type latencies struct {
	lock sync.Mutex
	ms   []float64
}

func (l *latencies) add(since time.Time) {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.ms = append(l.ms, time.Since(since).Seconds()*1000)
}

// summary returns the count and the p99, which is nil without samples.
func (l *latencies) summary(reset bool) (int, *float64) {
	l.lock.Lock()
	defer l.lock.Unlock()
	sorted := slices.Sorted(slices.Values(l.ms))
	if reset {
		l.ms = nil
	}
	if len(sorted) == 0 {
		return 0, nil
	}
	return len(sorted), &sorted[len(sorted)*99/100]
}

type fleet struct {
	fleetJob
	ctx                       context.Context
	running                   sync.WaitGroup
	work, probe               latencies
	joining, failed, expelled atomic.Int64
	active                    sync.Map // the consumers that have received records
	schedules                 int64
}

func (f *fleet) succeeded(err error) bool {
	if err != nil && f.ctx.Err() == nil && f.failed.Add(1) == 1 {
		log.Print(err)
	}
	return err == nil
}

func (f *fleet) connect(options ...kgo.Opt) *kgo.Client {
	return f.client(append(options,
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(linger),
		kgo.FetchMaxWait(500*time.Millisecond), kgo.DisableClientMetrics(),
	)...)
}

func (f *fleet) topic(number int) string {
	return f.Topics[number%len(f.Topics)]
}

func stamped(topic string, due time.Time) *kgo.Record {
	value := make([]byte, 300)
	binary.BigEndian.PutUint64(value, uint64(due.UnixNano()))
	return &kgo.Record{Topic: topic, Key: fmt.Append(nil, due.UnixNano()), Value: value}
}

// repeat calls `action` with exponentially distributed intervals.
func (f *fleet) repeat(rate float64, action func(due time.Time)) {
	f.schedules++
	random := rand.New(rand.NewSource(f.Seed*100_000 + f.schedules))
	f.running.Go(func() {
		for due := time.Now(); f.ctx.Err() == nil; {
			due = due.Add(time.Duration(random.ExpFloat64() * float64(time.Second) / rate))
			select {
			case <-f.ctx.Done():
			case <-time.After(time.Until(due)):
				action(due)
			}
		}
	})
}

// timed repeats one client's share of the operations.
func (f *fleet) timed(operation func() error) {
	f.repeat(f.Rate/float64(f.Clients), func(time.Time) {
		if began := time.Now(); f.succeeded(operation()) {
			f.work.add(began)
		}
	})
}

// produce writes to all partitions of a topic in turn.
func (f *fleet) produce(topic string, rate float64) {
	client := f.connect(kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	f.repeat(rate, func(due time.Time) {
		client.Produce(f.ctx, stamped(topic, due), func(_ *kgo.Record, err error) { f.succeeded(err) })
	})
}

// consume starts a member of a group, and returns the function that stops it.
func (f *fleet) consume(topic string, group any, into *latencies) context.CancelFunc {
	life, stop := context.WithCancel(f.ctx)
	memberID := ""
	assigned := func(_ context.Context, client *kgo.Client, _ map[string][]int32) {
		current, _ := client.GroupMetadata()
		if memberID == "" {
			f.joining.Add(-1)
		} else if current != memberID {
			f.expelled.Add(1)
		}
		memberID = current
	}

	f.joining.Add(1)
	client := f.connect(
		kgo.ConsumeTopics(topic), kgo.ConsumerGroup(fmt.Sprint(f.Prefix, group)),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.OnPartitionsAssigned(assigned),
	)
	f.running.Go(func() {
		defer client.Close()
		for life.Err() == nil {
			fetches := client.PollFetches(life)
			if life.Err() == nil {
				f.succeeded(fetches.Err())
			}
			for record := range fetches.RecordsAll() {
				into.add(time.Unix(0, int64(binary.BigEndian.Uint64(record.Value))))
			}
			if into == &f.work && fetches.NumRecords() > 0 {
				f.active.Store(client, true)
				if f.Scenario == "services" { // as Spring Kafka does
					f.succeeded(client.CommitUncommittedOffsets(life))
				}
			}
		}
	})
	return stop
}

func (f *fleet) untilJoined() {
	for began := time.Now(); f.joining.Load() > 0; time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > timeout {
			log.Fatalf("%d consumers did not join within %s", f.joining.Load(), timeout)
		}
	}
}

func (f *fleet) idle() {
	for number := range f.Clients {
		f.consume(f.topic(number/groupSize), number/groupSize, &f.work)
	}
}

func (f *fleet) quiet() {
	f.idle()
	topics := f.Topics[:min(len(f.Topics), (f.Clients+groupSize-1)/groupSize)]
	for _, topic := range topics {
		f.produce(topic, f.Rate/float64(len(topics)))
	}
}

func (f *fleet) services() {
	f.idle()
	for number := range f.Clients {
		f.produce(f.topic(number/groupSize), f.Rate/float64(f.Clients))
	}
}

func (f *fleet) fanout() {
	f.produce(f.topic(0), f.Rate)
	for number := range f.Clients {
		f.consume(f.topic(0), number, &f.work)
	}
}

func (f *fleet) deploy() {
	f.produce(f.WideTopic, 50)
	var stops []context.CancelFunc
	for range f.Clients {
		stops = append(stops, f.consume(f.WideTopic, "wide", &f.work))
	}
	f.untilJoined()

	f.running.Go(func() {
		for ticks := time.Tick(time.Duration(float64(time.Second) / f.Rate)); f.ctx.Err() == nil; {
			select {
			case <-f.ctx.Done():
			case <-ticks:
				stops[0]()
				stops = append(stops[1:], f.consume(f.WideTopic, "wide", &f.work))
			}
		}
	})
}

func (f *fleet) offsets() {
	for range f.Clients {
		client := f.connect()
		f.timed(func() error { return f.listOffsets(client) })
	}
}

func (f *fleet) listOffsets(client *kgo.Client) error {
	request := kmsg.NewPtrListOffsetsRequest()
	for _, name := range f.Topics {
		topic := kmsg.ListOffsetsRequestTopic{Topic: name}
		for index := range int32(f.Partitions) {
			latest := kmsg.ListOffsetsRequestTopicPartition{Partition: index, CurrentLeaderEpoch: -1, Timestamp: -1}
			topic.Partitions = append(topic.Partitions, latest)
		}
		request.Topics = append(request.Topics, topic)
	}

	response, err := request.RequestWith(f.ctx, client)
	if err != nil {
		return err
	}
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			if partition.ErrorCode != 0 {
				return kerr.ErrorForCode(partition.ErrorCode)
			}
		}
	}
	return nil
}

func (f *fleet) brief() {
	for number := range f.Clients {
		f.timed(func() error {
			client := f.connect()
			defer client.Close()
			return client.ProduceSync(f.ctx, stamped(f.topic(number), time.Now())).FirstErr()
		})
	}
}

func (f *fleet) connections() {
	for range f.Clients {
		f.timed(func() error {
			client := f.connect()
			defer client.Close()
			return client.Ping(f.ctx)
		})
	}
}

func (f *fleet) commits() {
	for number := range f.Clients {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.OffsetCommit.Int16(), 9) // the last one with topic names
		client := f.connect(kgo.MaxVersions(versions))
		request := kmsg.NewPtrOffsetCommitRequest()
		request.Group = fmt.Sprint(f.Prefix, number)
		partitions := []kmsg.OffsetCommitRequestTopicPartition{kmsg.NewOffsetCommitRequestTopicPartition()}
		request.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: f.topic(number), Partitions: partitions}}

		f.timed(func() error {
			response, err := request.RequestWith(f.ctx, client)
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
		})
	}
}

func (f *fleet) transactions() {
	uncanceled := context.Background() // an open transaction would be aborted during a later round
	for number := range f.Clients {
		client := f.connect(kgo.TransactionalID(fmt.Sprint(f.Prefix, number)))
		f.timed(func() error {
			if err := client.BeginTransaction(); err != nil {
				return err
			}
			first, second := stamped(f.topic(number), time.Now()), stamped(f.topic(number+1), time.Now())
			f.succeeded(client.ProduceSync(uncanceled, first, second).FirstErr())
			return client.EndTransaction(uncanceled, kgo.TryCommit)
		})
	}
}

func (f *fleet) report(reset bool) {
	operations, p99 := f.work.summary(reset)
	_, probeP99 := f.probe.summary(reset)
	active := 0
	for range f.active.Range {
		active++
	}

	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"operations": operations, "p99_ms": p99, "probe_p99_ms": probeP99, "errors": f.failed.Load(),
		"active_consumers": active, "expelled_consumers": f.expelled.Load(),
	}))
	if reset {
		f.active.Clear()
		f.failed.Store(0)
		f.expelled.Store(0)
	}
}

func runFleet(job []byte) {
	ctx, cancel := context.WithCancel(context.Background())
	f := &fleet{ctx: ctx}
	check(json.Unmarshal(job, &f.fleetJob))

	f.produce(f.ProbeTopic, probeRate)
	f.consume(f.ProbeTopic, "probe", &f.probe)
	map[string]func(){
		"probe": func() {}, "idle": f.idle, "quiet": f.quiet, "services": f.services, "fanout": f.fanout,
		"deploy": f.deploy, "offsets": f.offsets, "brief": f.brief, "transactions": f.transactions,
		"connections": f.connections, "commits": f.commits,
	}[f.Scenario]()
	f.untilJoined()

	f.report(true)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		f.report(input.Text() == "reset")
	}
	cancel()
	time.AfterFunc(timeout, func() { log.Fatalf("the clients did not leave within %s", timeout) })
	f.running.Wait()
}
