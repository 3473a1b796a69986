package failover

import (
	"encoding/json"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestARecordSurvivesItsLeader(t *testing.T) {
	sprawl := exec.CommandContext(t.Context(), "sprawl", "start", "--temporary", "--nodes", "3")
	output, _ := sprawl.StdoutPipe()
	var cluster map[string]any
	if sprawl.Start() != nil || json.NewDecoder(output).Decode(&cluster) != nil {
		t.Fatal("sprawl did not start")
	}
	seeds := kgo.SeedBrokers(strings.Split(cluster["bootstrap_servers"].(string), ",")...)
	client, _ := kgo.NewClient(seeds, kgo.AllowAutoTopicCreation())
	defer client.Close()
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("two books")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if answer, err := http.Post(cluster["control_url"].(string)+"/topics/orders/0/leader/kill", "", nil); err != nil || answer.StatusCode != 200 {
		t.Fatal(answer, err)
	}
	client.AddConsumeTopics("orders")
	if fetches := client.PollRecords(t.Context(), 1); fetches.Empty() || string(fetches.Records()[0].Value) != "two books" {
		t.Fatal(fetches)
	}
}
