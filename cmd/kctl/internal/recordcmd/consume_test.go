package recordcmd

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/ops"
)

func TestFormatsFollowRpkAndKcat(t *testing.T) {
	r := &kgo.Record{
		Topic: "t", Partition: 3, Offset: 17, Key: []byte("k"), Value: []byte(`{"a":1}`), LeaderEpoch: 2,
		Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("1")}, {Key: "g", Value: nil}},
	}
	r.Timestamp = r.Timestamp.AddDate(2025, 0, 0)
	for in, want := range map[string]string{
		"%t/%p/%o %k=%v":           "t/3/17 k={\"a\":1}\n",
		"%s %S":                    "{\"a\":1} 7\n",
		`%k\n`:                     "k\n",
		`%k\t%v\0`:                 "k\t{\"a\":1}\x00",
		`%k\x00`:                   "k\x00",
		"%k{hex} %v{base64}":       "6b eyJhIjoxfQ==\n",
		"%k{json}:%v{json}":        "\"k\":{\"a\":1}\n",
		"%h{%k=%s;}%H":             "h=1;g=;2\n",
		"%d{rfc3339} %e %T %K%%":   "2026-01-01T00:00:00.000Z 2 1 1%\n",
		"%v{json}":                 "{\"a\":1}\n",
		"[%o] %k{json} then %k %t": "[17] \"k\" then k t\n",
	} {
		w, err := formatWriter(in)
		if err != nil {
			t.Errorf("%s: %v", in, err)
			continue
		}
		if got := string(w(nil, &kgo.FetchPartition{}, r)); got != want {
			t.Errorf("%s: %q, want %q", in, got, want)
		}
	}
	for _, in := range []string{"%", "%z", "%v{nope}"} {
		if _, err := formatWriter(in); err == nil {
			t.Errorf("%s was accepted", in)
		}
	}
}

func TestIdleConsumerExplainsWhyItWaits(t *testing.T) {
	out := recordOutput{q: consumeOptions{num: 100}, written: 20}
	for from, want := range map[int64]string{
		0: "20 of 100 read so far (use --exit to stop at the end)", 5: "-s start to include 5 earlier records",
	} {
		if got := out.idleHint([]recordio.OffsetRange{
			{Log: ops.LogRange{End: from + 20}, From: from},
		}, 0); !strings.HasSuffix(got, want) {
			t.Error(got)
		}
	}
}
