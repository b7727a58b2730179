package doctorfixes

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestOverlyBroadMirroredACLsAreAcceptedOrDeleted(t *testing.T) {
	testkit.SlowParallel(t)
	settings := []string{
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
		"mirror.metadata.refresh.interval.ms=200",
	}
	source, here := startCluster(t, 1, settings...), startCluster(t, 1, settings...)
	source.kctl("topic create -- -a.b")
	source.kctl("acl create --allow $ann's --op describe-configs --topic -a* --cluster")
	source.kctl("acl create --deny * --host 10.0.0.0/8 --op read --group *")
	here.await("mirror create --from "+source.Broker(1).Addr+" -- -old", "")
	here.await("acl list", "$ann's")

	// With a filter, the mirror is left with the ACLs that an earlier release would have mirrored
	// for it.
	here.kctl("mirror alter --topics -a.b -- -old")
	here.ApplyDoctorFix("mirror-wide-acls", "mirror alter")
	here.kctl("mirror alter -c acls.include= -- -old")
	here.ApplyDoctorFix("mirror-wide-acls", "acl delete")
	here.await("acl list", "-a.b")
	if left := here.kctl("acl list --no-headers"); strings.Count(left, "\n") != 1 {
		t.Errorf("more than the narrowed ACL is left:\n%s", left)
	}
}
