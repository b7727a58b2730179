package health

import (
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// maxDeleteCommands is the most commands that one finding about a mirror's ACLs prints.
const maxDeleteCommands = 10

// broadACLsCheck finds mirrored ACLs that let a mirror's source cluster control access to resources
// other than the mirror's topics and groups. The mirror does not remove them itself, because
// clients may depend on them.
func broadACLsCheck() Check {
	return Check{
		ID: "mirror-wide-acls", Doc: "mirrored ACLs that are not limited to the mirror's topics and groups",
		Needs: SnapshotMirrors, run: eachMirror(mirrorBroadACLs),
	}
}

func mirrorBroadACLs(_ *Snapshot, m kctlmsg.Mirror) []Finding {
	if len(m.BroadACLs) == 0 {
		return nil
	}
	var commands []string
	for _, b := range m.BroadACLs[:min(len(m.BroadACLs), maxDeleteCommands)] {
		commands = append(commands, deleteACLCommand(b))
	}
	if len(m.BroadACLs) > maxDeleteCommands {
		commands = append(commands, "and then any others that this check lists on its next run")
	}
	return []Finding{{
		Severity: Critical,
		Evidence: fmt.Sprintf("the mirror copied an ACL that is not limited to the mirrored topics and groups: %q%s",
			m.BroadACLs[0].Text, andMore(len(m.BroadACLs), "ACL")),
		Fix: "if the source cluster should control all permissions in this cluster, run " +
			humanize.Command("`kctl mirror alter %s -c 'acls.include=.*'`", m.Name) + ". Otherwise create narrower " +
			"ACLs for your clients, and delete the copied ACLs: " + strings.Join(commands, ", "),
	}}
}

var resourceFlags = map[string]string{
	acl.Topic.String(): "--topic", acl.Group.String(): "--group", acl.TransactionalID.String(): "--txn-id",
	acl.DelegationToken.String(): "--token", acl.User.String(): "--token-owner",
}

// deleteACLCommand returns the command that deletes exactly one ACL, in backquotes.
func deleteACLCommand(b kctlmsg.MirrorACL) string {
	resource := resourceFlags[b.Type] + " " + humanize.ShellQuote(b.Name)
	switch {
	case b.Type == acl.Cluster.String():
		resource = "--cluster"
	case b.Prefixed:
		resource = resourceFlags[b.Type] + " " + humanize.ShellQuote(b.Name+"*")
	case b.Name != acl.Wildcard && strings.HasSuffix(b.Name, "*"): // `kctl acl` would take it for a prefix
		return fmt.Sprintf("%q (use kafka-acls to delete this ACL)", b.Text)
	}
	return fmt.Sprintf("`kctl acl delete --%s %s --host %s --op %s %s --yes`", strings.ToLower(b.Permission),
		humanize.ShellQuote(b.Principal), humanize.ShellQuote(b.Host), strings.ToLower(b.Operation), resource)
}
