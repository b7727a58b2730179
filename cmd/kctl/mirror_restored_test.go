package main

import (
	"path/filepath"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// A primary cluster that is restored from a backup must not resurrect a revoked ACL or a deleted
// topic, or remove a later grant.
func TestRestoredPrimaryDoesNotResurrectDeletedTopicsOrACLs(t *testing.T) {
	testkit.SlowParallel(t)
	const often = "mirror.metadata.refresh.interval.ms=100"
	store := t.TempDir()
	startMain := func() securedBroker {
		return startSecured(t, filepath.Join(t.TempDir(), "certs"), often, "karst.store=file://"+store,
			"karst.backup=true", "karst.backup.interval.ms=0", "remote.log.manager.task.interval.ms=20")
	}
	site, standby := startMain(), startSecured(t, filepath.Join(t.TempDir(), "certs"), often)
	const grant = "acl create --op read --topic orders --allow "
	site.expect("topic create orders", 0)
	site.expect("user create leaver --password-file "+site.file("secret"), 0)
	site.expect(grant+"stays", 0)
	standby.awaitStatus("mirror create main --from "+site.addr, 0, "orders")
	for _, round := range []string{"1", "2"} {
		site.fill("orders", "v", 3)
		site.expect("topic create clicks", 0)
		site.expect(grant+"before-the-loss", 0)
		site.expect(grant+"at-the-standby", 0)
		standby.expect("mirror verify main --wait 2m", 0)
		standby.expect("mirror pause main", 0)
		site.expect("topic create brief", 0)
		site.backUp()
		site.expect("topic delete brief --yes", 0)
		site.expect("acl delete --principal before-the-loss --yes", 0)
		site.expect(grant+"late"+round, 0)
		standby.expect("mirror resume main", 0)
		standby.expect("mirror verify main --wait 2m", 0)
		site.check(site.broker.Shutdown(t.Context()))

		standby.expect("mirror failover main --yes", 0)
		standby.expect("acl delete --principal at-the-standby --yes", 0)
		standby.expect("topic delete clicks --yes", 0)
		site = startMain()
		site.awaitStatus("backup restore --take-over --owner-is-gone --yes", 0, "orders")
		site.expect("mirror create standby --from "+standby.addr, 0, "clicks is read-only and FAILED",
			"`kctl topic delete brief`")
		site.awaitOutput("mirror status standby", "`kctl user delete leaver`")
		site.expect("topic delete clicks brief --yes", 0)
		site.expect("mirror status standby --wait --timeout 2m", 0)
		site.expect("mirror cutover standby --yes", 0)
		site.expect("mirror delete standby --yes", 0)
		standby.expect("mirror delete main --yes", 0)
		standby.expect("mirror create main --from "+site.addr, 0)
		standby.expect("mirror verify main --wait 2m", 0)
		for _, s := range []securedBroker{site, standby} {
			s.expect("acl list", 0, "stays", "late1", "late"+round, "!before-the-loss", "!at-the-standby")
		}
	}
	site.assertRecordCount("orders", 6)
}
