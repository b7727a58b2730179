package doctor

import "github.com/karstlog/karst/internal/ops/health"

// uncheckableItems lists the production checklist items that doctor cannot verify. Unlike
// health.FindingIDNotChecked findings, they appear in every run, so they do not affect the exit
// status.
func uncheckableItems(x *localEnv) (out []health.Finding) {
	add := func(item, unseen, fix string) {
		out = append(out, health.Finding{
			Severity: health.Info, Subject: item, Evidence: "doctor cannot check " + unseen, Fix: fix,
		})
	}
	add("racks", "whether the racks fail independently",
		"make sure that brokers in different racks do not share a machine, power supply or switch")
	add("disks", "whether the hardware is sufficient for your planned throughput",
		"size disks, memory and network with the formulas in docs/production.md")
	if x.dir == "" {
		add("hosts", "the file systems, fsync latency and open file limits of other machines",
			"run `kctl doctor --only host --data DIR` on each broker host, as the user that runs the broker")
	}
	add("limits", "how many connections and how much throughput each client needs",
		"set max.connections, and configure client quotas")
	add("durability", "producer settings, or how much data you can afford to lose in a power failure",
		"configure producers with acks=all and the short timeouts recommended in docs/production.md. Use "+
			"karst.durability=cache only for topics that may lose acknowledged records in a power failure")
	add("backups", "whether you could restore a backup after losing this cluster",
		"keep a copy of karst.store.key outside the cluster, and test a restore as described in docs/backup.md")
	add("security", "firewalls, disk encryption, or which permissions each user needs",
		"review these manually, along with the output of `kctl acl list`")
	add("alerts", "whether alerts reach the person on call",
		"set karst.notify.url, or load the output of `kctl metrics rules` into Prometheus; then stop one broker, and "+
			"confirm that the alert arrives")
	return out
}
