package interop

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// javaApplications is the JVM that runs clients/MirrorApplications.java.
type javaApplications struct {
	mu      sync.Mutex // one command at a time
	stdin   io.Writer
	replies *bufio.Scanner
}

func startJavaApplications(t *testing.T) *javaApplications {
	cmd := exec.Command("java", javaArgs(tool(t, "KAFKA_JARS"), "clients/MirrorApplications.java")...)
	j := &javaApplications{stdin: orPanic(cmd.StdinPipe()), replies: bufio.NewScanner(orPanic(cmd.StdoutPipe()))}
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	late := time.AfterFunc(10*time.Minute, func() { _ = cmd.Process.Kill() })
	t.Cleanup(func() {
		late.Stop()
		_, _ = cmd.Process.Kill(), cmd.Wait()
	})
	return j
}

func (j *javaApplications) do(fields ...string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	fmt.Fprintln(j.stdin, strings.Join(fields, "\t"))
	if !j.replies.Scan() || j.replies.Text() != "ok" {
		return fmt.Errorf("the Java applications answer %s with %q", fields[0], j.replies.Text())
	}
	return nil
}

// startLibrdkafkaMember consumes in the group "librdkafka", and logs the records as the Java member
// does. stop commits and leaves the group.
func startLibrdkafkaMember(file, bootstrap string, topics []string) (stop func() error) {
	out := orPanic(os.OpenFile(file, os.O_WRONLY|os.O_APPEND, 0))
	member := orPanic(kafka.NewConsumer(&kafka.ConfigMap{
		"bootstrap.servers": bootstrap, "group.id": "librdkafka", "auto.offset.reset": "earliest", "check.crcs": true,
		"auto.commit.interval.ms": 500, "fetch.min.bytes": 50_000, "fetch.wait.max.ms": 200,
		"enable.auto.offset.store": false, // Close polls too, and would store the offsets of what it drops
	}))
	stopping, done := make(chan struct{}), make(chan error, 1)
	go func() {
		err := member.SubscribeTopics(topics, nil)
		for err == nil {
			select {
			case <-stopping:
				done <- nil
				return
			default:
			}
			switch m := member.Poll(100).(type) {
			case kafka.Error: // the client retries automatically
				fmt.Fprintln(os.Stderr, "librdkafka:", m)
			case *kafka.Message:
				_, err = fmt.Fprintf(out, "%s/%d %s\n", *m.TopicPartition.Topic, m.TopicPartition.Partition, m.Value)
				if err == nil {
					_, err = member.StoreMessage(m)
				}
			}
		}
		done <- err
	}()
	return sync.OnceValue(func() error {
		close(stopping)
		return errors.Join(<-done, member.Close(), out.Close())
	})
}

// readByMember returns the values that a member has logged, by partition, in the format of the type
// content.
func readByMember(file string) map[string][]string {
	read := map[string][]string{}
	for line := range strings.Lines(string(orPanic(os.ReadFile(file)))) {
		if line, whole := strings.CutSuffix(line, "\n"); whole {
			partition, value, _ := strings.Cut(line, " ")
			read[partition] = append(read[partition], quoted([]byte(value)))
		}
	}
	return read
}
