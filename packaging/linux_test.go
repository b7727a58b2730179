package packaging

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// systemCalls adds the calls of a SystemCallFilter group to a set, or removes them.
func systemCalls(t *testing.T, name string, set map[string]bool, allowed bool) {
	if !strings.HasPrefix(name, "@") {
		set[name] = allowed
		return
	}
	for _, line := range strings.Split(run(t, "systemd-analyze", "syscall-filter", name), "\n")[1:] {
		if line = strings.TrimSpace(line); !strings.HasPrefix(line, "#") {
			systemCalls(t, line, set, allowed)
		}
	}
}

func TestSystemdUnitIsHardenedAndAllowsRequiredSyscalls(t *testing.T) {
	t.Parallel()
	run(t, "systemd-analyze", "security", "--offline=true", "--threshold=20", "linux/karst.service")
	allowed := map[string]bool{}
	filterLine := regexp.MustCompile(`(?m)^SystemCallFilter=(~?)(.*)`)
	for _, m := range filterLine.FindAllStringSubmatch(read(t, "linux/karst.service"), -1) {
		for name := range strings.FieldsSeq(m[2]) {
			systemCalls(t, name, allowed, m[1] == "")
		}
	}
	// These are system calls that not every service makes. If some of them were denied, the broker
	// would report no error and only be slower.
	for call := range strings.FieldsSeq(`mlock mmap msync madvise sendfile syncfs fdatasync fallocate fadvise64 flock
		mincore pwritev fstatfs prlimit64 sched_getaffinity ioctl uname utimensat`) {
		if !allowed[call] {
			t.Errorf("the unit forbids %s", call)
		}
	}
}

// The package's script runs as root, and the security guide's first commands as the user karst.
func TestPackagePreparesItsUserAndKeepsOldPaths(t *testing.T) {
	t.Parallel()
	linux, err := filepath.Abs("linux")
	check(t, err)
	const script = `mkdir /etc/karst; cp /package/server.properties /etc/karst; sh /package/postinstall configure
		as="setpriv --reuid karst --regid karst --clear-groups"
		$as /kctl cluster certs k1 k2 k3 --dir /etc/karst/certs
		$as /kctl user create admin --admin --data /var/lib/karst --generate --password-file /etc/karst/admin.pw
		if $as rm -f /etc/karst/server.properties; then exit 1; fi
		[ $(stat -c %a /var/lib/karst) = 750 ]
		chmod 755 /var/lib/karst; sh /package/postinstall configure 1.0.0
		[ $(stat -c %a /var/lib/karst) = 755 ]
		[ ! -e /etc/systemd/system/karst.service.d ]
		echo log.dirs=/srv/a,/tmp/kafka-logs >>/etc/karst/server.properties; sh /package/postinstall configure 1.0.0
		grep -x PrivateTmp=no /etc/systemd/system/karst.service.d/paths.conf`
	p := newProject(t, services{
		"plain": {Image: plainImage},
		"host": {
			Image: hostImage, Command: words{"/bin/sh", "-exc", script},
			Volumes: []string{"/usr:/usr:ro", linux + ":/package:ro"},
		},
	})
	plain, host := p.containers["plain"], p.containers["host"]
	p.create(plain)
	host.Volumes = append(host.Volumes, plain.root+"/kctl:/kctl:ro")
	p.start("host").requireSuccess()
}
