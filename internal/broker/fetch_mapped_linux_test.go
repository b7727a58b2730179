//go:build amd64 || arm64

package broker

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestTruncatedMappedSegmentClosesTheConsumerConnection(t *testing.T) {
	r := newTestBroker(t, brokerOptions{disk: true})
	r.topic("cut", 1, nil)
	r.topic("other", 1, nil)
	c := r.dial()
	c.put("other", 0, 1)
	var end int64
	for range 3 {
		c.put("cut", 0, 100)
		got := c.fetch(11, 0, 1, from{topic: "cut", offset: end})[0]
		if !bytes.HasSuffix(got.RecordBatches, plainBatch(t, 100)[16:]) {
			t.Fatalf("%d bytes, error %d", len(got.RecordBatches), got.ErrorCode)
		}
		end += 100
	}
	maps, err := os.ReadFile("/proc/self/maps")
	segments, _ := filepath.Glob(filepath.Join(filepath.Dir(t.TempDir()), "*", "cut-0", "*.log"))
	if err != nil || len(segments) != 1 || !bytes.Contains(maps, []byte("cut-0/"+filepath.Base(segments[0]))) {
		t.Fatalf("%v is not mapped: %v", segments, err)
	}

	c.put("cut", 0, 100)
	if err := os.Truncate(segments[0], 0); err != nil {
		t.Fatal(err)
	}
	req := fetchReq(11, 0, 1, from{topic: "cut", offset: end})
	c.send(req)
	if resp, err := c.tryReceive(req); err == nil || os.IsTimeout(err) {
		t.Errorf("the connection is open: %+v, %v", resp, err)
	}
	if got := r.dial().fetch(11, 0, 1, from{topic: "other"})[0]; len(got.RecordBatches) == 0 {
		t.Errorf("another topic: error %d", got.ErrorCode)
	}
}

func TestFollowerFetchDoesNotUseMmap(t *testing.T) {
	c := newTestCluster(t, 2, clusterOptions{disk: true})
	c.topic("copied", map[string]string{"min.insync.replicas": "2"}, 1, 2)
	for range 5 {
		c.mustCommit(1, "copied", 100)
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil || bytes.Contains(maps, []byte("copied-0/00000000000000000000.log")) {
		t.Errorf("the segment is mapped: %v", err)
	}
}
