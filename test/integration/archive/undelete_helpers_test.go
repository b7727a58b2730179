package archive_test

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// startWithoutStore starts n brokers that have no object store, and can be killed and restarted.
func startWithoutStore(t *testing.T, n int, opts ...testcluster.Option) *testCluster {
	t.Helper()
	quickGroups := testcluster.WithSettings("offsets.topic.num.partitions=2", "share.coordinator.state.topic.num.partitions=2",
		"group.initial.rebalance.delay.ms=0")
	return &testCluster{Cluster: testcluster.Start(t, n, quickGroups, testcluster.CombineOptions(opts...))}
}

// deletedTopics lists the deleted topics, once all running brokers respond.
func (s *testCluster) deletedTopics(names ...string) (list kctlmsg.DeletedTopics) {
	s.T.Helper()
	s.Eventually(func() (err error) {
		if list, err = callController(s, kctlmsg.ListDeletedTopics, kctlmsg.ListDeletedTopicsRequest{Topics: names}); err != nil {
			return err
		}
		return testkit.ErrorUnless(len(list.Unresponsive) <= len(s.Brokers)-len(s.RunningBrokers()), "%q", list.Unresponsive)
	})
	return list
}

// awaitDeleted waits until exactly these deleted topics can be restored.
func (s *testCluster) awaitDeleted(want ...string) {
	s.T.Helper()
	s.Eventually(func() error {
		var got []string
		for _, t := range s.deletedTopics().Topics {
			got = append(got, t.Name)
		}
		return testkit.ErrorUnless(fmt.Sprint(got) == fmt.Sprint(want), "the deleted topics are %q, want %q", got, want)
	})
}

// deletedTopic returns the one deleted topic with a name.
func (s *testCluster) deletedTopic(name string) kctlmsg.TopicRef {
	s.T.Helper()
	list := s.deletedTopics(name)
	if len(list.Topics) != 1 {
		s.T.Fatalf("the deleted topics named %s are %+v", name, list)
	}
	return list.Topics[0].TopicRef
}

func (s *testCluster) startUndelete(q kctlmsg.UndeleteRequest) (kctlmsg.RestorePlan, error) {
	s.T.Helper()
	q.ID = rand.Text()
	if q.Topic.ID == "" {
		q.Topic = s.deletedTopic(q.Topic.Name)
	}
	a, err := callController(s, kctlmsg.UndeleteTopic, q)
	return a.RestorePlan, err
}

func undeleteOf(topic string) kctlmsg.UndeleteRequest {
	return kctlmsg.UndeleteRequest{Topic: kctlmsg.TopicRef{Name: topic}}
}

// undelete runs an undelete to completion, and returns its plan.
func (s *testCluster) undelete(q kctlmsg.UndeleteRequest) kctlmsg.RestorePlan {
	s.T.Helper()
	plan, err := s.startUndelete(q)
	s.Must(err)
	s.restoreEnds(plan.ID, kctlmsg.RestoreDone)
	return plan
}

// rejectsUndelete checks that an undelete fails, and that it has created no topic.
func (s *testCluster) rejectsUndelete(q kctlmsg.UndeleteRequest, words string) {
	s.T.Helper()
	before := s.detailOf(q.Topic.Name).ID
	if _, err := s.startUndelete(q); err == nil || !strings.Contains(err.Error(), words) {
		s.T.Fatalf("%+v: %v, want a refusal with %q", q, err, words)
	}
	if s.detailOf(q.Topic.Name).ID != before {
		s.T.Fatalf("the refused restore has created %s", q.Topic.Name)
	}
}

// filesOn returns the paths of all files on a broker's disk.
func filesOn(b *testcluster.Broker) (paths []string) {
	var walk func(dir string)
	walk = func(dir string) {
		entries, _ := b.Disk.ReadDir(dir) // it may be removed meanwhile
		for _, e := range entries {
			path := filepath.Join(dir, e.Name())
			if e.IsDir() {
				walk(path)
			} else {
				paths = append(paths, path)
			}
		}
	}
	walk(b.Data)
	return paths
}

// retainedSegments returns the segment files of a broker's retained logs whose names have a prefix.
func retainedSegments(b *testcluster.Broker, prefix string) (paths []string) {
	for _, path := range filesOn(b) {
		dir := filepath.Base(filepath.Dir(path))
		if files.IsRetainedDirName(dir) && strings.HasPrefix(dir, prefix) && strings.HasSuffix(path, files.SuffixLog) {
			paths = append(paths, path)
		}
	}
	return paths
}

// corruptRetained changes a byte of a record in a broker's retained log.
func (s *testCluster) corruptRetained(b *testcluster.Broker, partition string) {
	s.T.Helper()
	f, err := b.Disk.OpenFile(retainedSegments(b, partition+".")[0], os.O_RDWR, fs.ModePerm)
	s.Must(err)
	_, err = f.WriteAt([]byte("x"), 2000)
	s.Must(err)
	s.Must(f.Close())
}

// filesWith returns the files on the brokers' disks that contain a text.
func (s *testCluster) filesWith(text string) (paths []string) {
	for _, b := range s.Brokers {
		for _, path := range filesOn(b) {
			if content, _, _ := vfs.ReadFile(b.Disk, path); strings.Contains(string(content), text) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}
