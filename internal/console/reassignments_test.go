package console_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// The throttle that the page shows and changes is the one that limits the reassignment.
func TestThrottleFormsChangeTheRunningReassignment(t *testing.T) {
	testkit.SlowParallel(t)
	c := karsttest.StartCluster(t, 2, settings(on, loopback)...)
	client, u := connect(t, c.Bootstrap(), kgo.ProducerBatchCompression(kgo.NoCompression())), newUser(t, c.Broker(1))
	admin := kadm.NewClient(client)
	u.post(200, "/topics", "do=Create topic&topic=t&partitions=1&replicas=1")
	for range 8 {
		send(t, client, 0, strings.Repeat(rand.Text(), 20_000))
	}
	retry(t, func() error { // the throttle waits for the cluster's level
		status, body := u.send("/moves", u.signed("do=Move partition&topic=t&partition=0&brokers=1,2&throttle=1KiB/s"))
		if status != 200 {
			return errors.New(body)
		}
		return nil
	})
	u.awaitMatch("/moves?format=json", `"copied":[1-9]`, `"state":"running","throttle":1024,"time_left":[1-9]`)
	u.expectResult(200, "/moves", "do=Set throttle&rate=2KiB/s", "The throttle of 1 reassignment was set to 2.0 KiB/s.")
	u.await(200, "/moves?format=json", `"throttle":2048`)

	// The console does not remove a throttle that was set with Kafka's own settings, but shows it
	// as the one in effect.
	list := []kadm.AlterConfig{{Name: "leader.replication.throttled.replicas", Value: new("*")}}
	rate := []kadm.AlterConfig{{Name: "leader.replication.throttled.rate", Value: new("1500")}}
	_, err1 := admin.AlterTopicConfigs(t.Context(), list, "t")
	_, err2 := admin.AlterBrokerConfigs(t.Context(), rate)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	u.await(200, "/moves?format=json", `"throttle":1500`)
	u.expectResult(200, "/moves", "do=Set throttle&rate=3KiB/s", "the rate is still limited to 1.5 KiB/s")
	u.post(200, "/config", "do=Change setting&setting=leader.replication.throttled.rate&value=")
	u.expectResult(200, "/moves", "do=Remove throttle", "The throttle of 1 reassignment was removed.")
	u.await(200, "/moves", "No reassignments are in progress.")
}

func TestDrainReportsWhatBlocksIt(t *testing.T) {
	testkit.SlowParallel(t)
	c := karsttest.StartCluster(t, 3, settings(on, loopback)...)
	u := newUser(t, c.Broker(1))
	u.post(200, "/topics", "do=Create topic&topic=solo&partitions=3&replicas=1")
	u.post(200, "/topics", "do=Create topic&topic=orders&partitions=1&replicas=3")
	const waits = "drain cannot finish while broker 3 has the only replica of solo-"
	u.await(200, "/broker?id=3", "Drain")
	u.expectResult(200, "/broker?id=3", "do=Drain", "Broker 3 is draining, but still leads 1 partition.", waits)
	u.await(200, "/broker?id=3", waits)
	u.await(200, "/", "Broker 3 is draining; 1 partition is under-replicated.")
	u.expectResult(200, "/broker?id=3", "do=Undrain", "Broker 3 can lead partitions again.")
	if _, body := u.send("/", ""); strings.Contains(body, "is draining") {
		t.Errorf("the overview reports a drain that has ended: %s", body)
	}
}
