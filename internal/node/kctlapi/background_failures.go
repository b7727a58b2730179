package kctlapi

import (
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// failingParts lists every kind of background work that is failing, regardless of the caller's
// permissions. It adds details only for the work for which visible returns true. If who is nil, the
// details name no topic other than the work's own.
func failingParts(failures *taskhealth.Tracker, visible func(taskhealth.Task) bool, who caller) (out []kctlmsg.FailingTask) {
	for _, s := range failures.FailureSummaries() {
		p := kctlmsg.FailingTask{Part: string(s.Kind), Count: s.Count, ForMs: s.For.Milliseconds()}
		if visible(s.Task) {
			p.Subject, p.Reason = s.Subject(), s.Err.Error()
			p.Names = &kctlmsg.FailureResources{Group: s.Group, Settings: s.Topic == ""}
			if s.Topic != "" && !isVisibleToAll(s.Task) {
				p.Names.Topics = []string{s.Topic}
			}
			if e, ok := errors.AsType[taskhealth.TopicDetailError](s.Err); ok && who != nil {
				p.Reason = e.TextFor(func(topic string) bool {
					sees := who.MayDescribe(acl.Topic, topic)
					if sees {
						p.Names.Topics = append(p.Names.Topics, topic)
					}
					return sees
				})
			}
		}
		out = append(out, p)
	}
	return out
}

// isVisibleToAll reports whether any user may see a failure's details, because they can name
// nothing that ACLs hide.
func isVisibleToAll(w taskhealth.Task) bool { return metadata.IsInternal(w.Topic) && w.Group == "" }

// maySeeFailure reports whether the caller may see the details of a failure. It requires
// DescribeConfigs where an error may quote a setting, such as a path or a URL.
func maySeeFailure(who caller, w taskhealth.Task) bool {
	switch {
	case isVisibleToAll(w):
		return true
	case w.Group != "" && !who.MayDescribe(acl.Group, w.Group):
		return false
	case w.Kind == taskhealth.KindTxnIDEviction && !who.MayDescribe(acl.TransactionalID, w.Name):
		return false
	case w.Topic != "":
		return who.MayDescribe(acl.Topic, w.Topic)
	}
	return who.HasPermission(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName)
}
