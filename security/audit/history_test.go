package audit

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

func TestFailedLoginsCannotRotateTheHistoryAway(t *testing.T) {
	var out bytes.Buffer
	record(t, func() io.Writer { return &out }, func(l *Logger) {
		for i := range 4000 {
			l.Log(Event{Kind: Login, Principal: fmt.Sprint(i), Request: strings.Repeat("\x01", 2*maxField)})
			time.Sleep(time.Millisecond)
		}
		l.Log(Event{Kind: Access, Resource: "another kind"})
		time.Sleep(time.Minute)
		l.Log(Event{Kind: Login, Principal: "after the flood"})
	})
	if out.Len() > 5<<20 {
		t.Errorf("%d bytes in four seconds", out.Len())
	}
	for _, text := range []string{`"dropped"`, `..."`, "another kind", "after the flood"} {
		if !bytes.Contains(out.Bytes(), []byte(text)) {
			t.Errorf("no line has %s", text)
		}
	}
}
