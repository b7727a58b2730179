package state

import (
	"fmt"
	"slices"
	"strings"
)

// UserView is a State as one user sees it.
type UserView struct {
	State *State
	// Allowed reports whether the user has a permission. If it is nil, everything is allowed. Lists
	// call it for each subject that they filter, so it must not write to the audit log;
	// Error.Denied serves that purpose.
	Allowed func(Permission) bool
	// If a subject is an alias whose target the user may not see, an authorization error names the
	// alias's topic instead of the target's; see followAlias.
	aliasTopic, hiddenTopic string
}

// Permission is a Kafka ACL permission that a registry operation requires.
type Permission struct {
	Operation Operation
	Topic     string // "" is the cluster
}

// Operation is an operation of Kafka's ACLs.
type Operation string

// The ACL operations that the registry checks.
const (
	OperationDescribe     Operation = "Describe"
	OperationWrite        Operation = "Write"
	OperationDelete       Operation = "Delete"
	OperationAlterConfigs Operation = "AlterConfigs"
	OperationAlter        Operation = "Alter" // only on the cluster
)

// permissionFor returns the permission for an operation on a subject. The subjects T-key and
// T-value map to the topic T in every context, and any other subject maps to a topic of its own
// name.
func permissionFor(op Operation, subject string) Permission {
	_, name := splitContext(subject)
	for _, suffix := range []string{"-key", "-value"} {
		if topic, ok := strings.CutSuffix(name, suffix); ok && topic != "" {
			return Permission{op, topic}
		}
	}
	return Permission{op, name}
}

func (v UserView) may(n Permission) bool { return v.Allowed == nil || v.Allowed(n) }

func (v UserView) mayDescribe(subject string) bool {
	return v.may(permissionFor(OperationDescribe, subject))
}

func (v UserView) require(n Permission) error {
	if v.may(n) {
		return nil
	}
	return v.deniedError(n)
}

// followAlias resolves an alias. It returns the view to continue with, and the subject that the
// name resolves to. An alias's target is one of its settings, so a user who may not read those
// settings gets the same errors as for an ordinary subject of that name.
func (v UserView) followAlias(subject string) (UserView, string) {
	target := v.State.resolveAlias(subject)
	if subject = canonical(subject); target != subject && !v.mayDescribe(subject) && !v.mayDescribe(target) {
		v.aliasTopic, v.hiddenTopic = permissionFor(OperationDescribe, subject).Topic, permissionFor(OperationDescribe, target).Topic
	}
	return v, target
}

func (v UserView) deniedError(n Permission) error {
	resource := fmt.Sprintf("the topic %q", n.Topic)
	switch n.Topic {
	case "":
		resource = "the cluster"
	case v.hiddenTopic:
		resource = fmt.Sprintf("the topic %q", v.aliasTopic)
	}
	return &Error{
		Code: CodeDenied, Denied: &n,
		Message: fmt.Sprintf("Access denied: this operation requires %s on %s", n.Operation, resource),
	}
}

// mayRead reports whether the user may describe the subject of a version, or may read a version
// that references it. A consumer cannot decode a record without the references of its schema.
func (v UserView) mayRead(e *entry) bool {
	if v.mayDescribe(e.subject) {
		return true
	}
	seen := map[*entry]bool{e: true}
	for queue := []*entry{e}; len(queue) > 0; queue = queue[1:] {
		for _, r := range get(v.State, v.State.mu.referrers, queue[0].key()) {
			if seen[r] {
				continue
			}
			if v.mayDescribe(r.subject) {
				return true
			}
			seen[r], queue = true, append(queue, r)
		}
	}
	return false
}

// firstReadable returns the first of the versions that the user may read. It prefers live versions,
// and does not depend on their order, which compaction changes. Its error does not reveal a
// subject.
func (v UserView) firstReadable(entries []*entry) (*entry, error) {
	var best *entry
	for _, e := range entries {
		if (best == nil || isPreferred(e, best)) && v.mayRead(e) {
			best = e
		}
	}
	if best == nil {
		n := permissionFor(OperationDescribe, slices.MinFunc(entries, byName).subject)
		return nil, &Error{
			Code: CodeDenied, Denied: &n,
			Message: "Access denied: this operation requires Describe on a topic whose subject contains the schema",
		}
	}
	return best, nil
}

func isPreferred(a, b *entry) bool {
	if deleted := b.deleted.Load(); deleted != a.deleted.Load() {
		return deleted
	}
	return byName(a, b) < 0
}

// TopicOfSubject returns the topic whose ACLs apply to a subject.
func TopicOfSubject(subject string) string { return permissionFor(OperationDescribe, subject).Topic }

// The following methods reject a call before its body is read, so that a user without any
// permission consumes no memory. Each rejects the call only if no body could succeed.

// AuthorizeCompatibilityCheck returns an error unless the user may check a schema against a
// subject.
func (v UserView) AuthorizeCompatibilityCheck(subject string) error {
	v, subject = v.followAlias(subject)
	return v.require(permissionFor(OperationDescribe, subject))
}

// AuthorizeLookup returns an error unless the user may read some version of a subject.
func (v UserView) AuthorizeLookup(subject string) error {
	err := v.AuthorizeCompatibilityCheck(subject)
	if err != nil && slices.ContainsFunc(v.State.versions(v.State.resolveAlias(subject), true), v.mayRead) {
		return nil
	}
	return err
}

// AuthorizeRegister returns an error unless the user may add a version to a subject, import one, or
// register a schema that the subject already has.
func (v UserView) AuthorizeRegister(subject string) error {
	if v.AuthorizeLookup(subject) == nil || v.may(Permission{Operation: OperationAlter}) {
		return nil
	}
	v, subject = v.followAlias(subject)
	return v.require(Change{Kind: ChangeRegister, Subject: canonical(subject)}.neededPermission())
}

// AuthorizeSetConfig returns an error unless the user may change the settings of a subject or context.
func (v UserView) AuthorizeSetConfig(subject string) error {
	return v.require(Change{Kind: ChangeSetConfig, Subject: canonical(subject)}.neededPermission())
}

// AuthorizeSetMode returns an error unless the user may set at least one mode on a subject or
// context.
func (v UserView) AuthorizeSetMode(subject string) error {
	if v.may(Permission{Operation: OperationAlter}) { // for IMPORT
		return nil
	}
	return v.AuthorizeSetConfig(subject)
}
