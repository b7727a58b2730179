package health

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/security/acl"
)

// Resource is something that a finding's texts name, and that ACLs can hide.
type Resource struct {
	Type acl.ResourceType `json:"type"`
	// Name is empty if it is not known. Then only a user who may describe everything sees the
	// texts.
	Name string `json:"name"`
	// Settings indicates that the texts may quote the resource's settings.
	Settings bool `json:"settings,omitempty"`
}

// AuthorizeFunc decides whether the user who views a finding may perform an operation on a
// resource. An empty name refers to all resources of the type.
type AuthorizeFunc func(acl.Operation, acl.ResourceType, string) acl.Decision

func (decide AuthorizeFunc) cannotDescribe(r Resource) bool {
	someHidden := func(t acl.ResourceType) bool { return !decide(acl.Describe, t, "").Allowed }
	if r.Name == "" { // the type is unreliable too
		return decide.cannotDescribe(clusterResource(true)) ||
			slices.ContainsFunc([]acl.ResourceType{acl.Topic, acl.Group, acl.TransactionalID}, someHidden)
	}
	return !decide(acl.Describe, r.Type, r.Name).Allowed ||
		r.Settings && !decide(acl.DescribeConfigs, r.Type, r.Name).Allowed
}

func (decide AuthorizeFunc) isDeniedReading(topic string) bool {
	d := decide(acl.Read, acl.Topic, topic)
	return !d.Allowed && d.Reason == acl.ReasonMatchingACL
}

func clusterResource(settings bool) Resource {
	return Resource{acl.Cluster, acl.ClusterResourceName, settings}
}

var checksByID = sync.OnceValue(func() map[string]Check {
	all := map[string]Check{}
	for _, c := range Checks() {
		all[c.ID] = c
	}
	return all
})

const askAuthorizedUser = "ask a user with the required permissions to run `kctl doctor`"

// RedactFinding takes a finding that was created with more permissions than the viewer has, and
// returns what `kctl doctor` would show to the viewer, or false if it would show nothing. A problem
// that harms the cluster stays visible without its names, so that a cluster does not look healthy
// only because the viewer has few permissions. RedactFinding needs only the exported fields, so it
// also works on stored findings.
func RedactFinding(f Finding, viewer AuthorizeFunc) (_ Finding, shown bool) {
	if viewer.cannotDescribe(clusterResource(RequiredAccess(f.ID) == AccessDescribeConfigs && f.ID != "security-unknown")) {
		return Finding{}, false
	}
	if f.IsAuthorizationFailure() && slices.ContainsFunc(f.Names, viewer.cannotDescribe) { // it reports no harm to the cluster
		return Finding{}, false
	}
	check := checksByID()[f.ID]
	owner := clusterResource(true)
	if f.Topic != "" {
		owner = Resource{acl.Topic, f.Topic, true}
	}
	hidden := Finding{ID: f.ID, Severity: f.Severity, Subject: theCluster, Fix: askAuthorizedUser, Cause: f.Cause, For: f.For}
	hidden.Mirror, hidden.root, hidden.missingParts, hidden.Accepted = f.Mirror, f.root, f.missingParts, f.Accepted
	switch {
	case f.Topic != "" && (viewer.cannotDescribe(Resource{Type: acl.Topic, Name: f.Topic}) ||
		check.Needs&SnapshotTransactions != 0 && viewer.isDeniedReading(f.Topic)):
		hidden = check.forHiddenTopic(hidden)
	case f.Group != "" && viewer.cannotDescribe(Resource{Type: acl.Group, Name: f.Group}):
		hidden.Evidence = check.summary() + "; this affects a group that you are not authorized to describe"
	case f.Setting && viewer.cannotDescribe(owner):
		hidden.Evidence = "this finding concerns settings that you are not authorized to describe"
	case isAboutDiskSpace(f.ID) && slices.ContainsFunc(f.Names, viewer.cannotDescribe): // only the fix names topics
		f.Fix, f.Names = freeSpaceFix, nil
		return f, true
	case slices.ContainsFunc(f.Names, viewer.cannotDescribe):
		if id, ok := f.Broker(); ok {
			hidden.Subject = FindingSubjectForBroker(id)
		} else if f.Group != "" {
			hidden.Subject, hidden.Group = "group "+displayName(f.Group), f.Group
		}
		hidden.Evidence = "category: " + check.summary() + "; the details are hidden because they refer to a " +
			"resource that you are not authorized to describe"
		return hidden, true
	default:
		return f, true
	}
	if check.skipsHidden() {
		return Finding{}, false
	}
	return hidden, true
}

// summary describes what the check finds. A stored finding may come from a check that this release
// does not have.
func (c Check) summary() string { return cmp.Or(c.Doc, "an unspecified problem") }

// skipsHidden reports whether brokers omit from the check's input the topics and groups that a user
// may not describe. For the other checks, they count those resources or list them without names.
func (c Check) skipsHidden() bool {
	counted := []string{leaderlessID, "under-min-isr", "under-replicated"}
	return c.Needs&SnapshotGroups != 0 || c.Needs == SnapshotTopics && !slices.Contains(counted, c.ID) || c.ID == "retention-raised"
}

// addNamesOfGroups adds to Names the other topics and transactional ids that the texts of findings
// about groups mention.
func (s *Snapshot) addNamesOfGroups(found []Finding) {
	index := make(map[string]int, len(s.Groups))
	for i, p := range s.Groups {
		index[p.Group] = i
	}
	for i, f := range found {
		at, ok := index[f.Group]
		if !ok {
			continue
		}
		add := func(kind acl.ResourceType, name, shown string) {
			if name != "" && (strings.Contains(f.Evidence, shown) || strings.Contains(f.Fix, shown)) {
				found[i].Names = append(found[i].Names, Resource{Type: kind, Name: name})
			}
		}
		deadLetterTopic := s.Groups[at].Letters.Name
		add(acl.Topic, deadLetterTopic, displayName(deadLetterTopic))
		for _, t := range s.Groups[at].Topics {
			if t.Topic != f.Topic {
				add(acl.Topic, t.Topic, t.Topic)
			}
			add(acl.TransactionalID, t.Held.Txn, displayName(t.Held.Txn))
		}
	}
}
