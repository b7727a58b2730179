package configload

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestDataOutsideVolumeIsReported(t *testing.T) {
	const image = "KARST_IMAGE=compat "
	volume := func(root, point, kind string) string {
		return fmt.Sprintf("36 35 98:0 %s %s rw - %s /dev/vda rw\n", root, point, kind)
	}
	named := func(point string) string { return volume("/docker/volumes/records/_data", point, "ext4") }
	unnamed := volume("/docker/volumes/"+strings.Repeat("a1", 32)+"/_data", "/data", "ext4")
	for _, c := range []struct{ env, mounts, want string }{
		{
			image + "KAFKA_LOG_DIRS=/tmp/kraft-combined-logs", unnamed + named("/var/lib/kafka/data"),
			": /tmp/kraft-combined-logs is on the container's own file system; the volume at /var/lib/kafka/data is not",
		},
		{image, unnamed + named("/var/lib/redpanda/data"), "anonymous volume; the volume at /var/lib/redpanda/data"},
		{image + "KAFKA_LOG_DIRS=/a,/ab", named("/a"), ": /ab is on"},
		{image + "KAFKA_LOG_DIRS=/a KARST_DATA=meta", named("/a"), ": /meta is on"},
		{image, volume("/", "/data", "tmpfs"), "/data is on an in-memory file system"},
		{image, named("/data"), ""},
		{image, unnamed + named("/bitnami"), ""},
		{image + "KAFKA_LOG_DIRS=/tmp/logs/", named("/tmp"), ""},
		{image, "", ""},
		{"KAFKA_LOG_DIRS=/logs", unnamed, ""},
	} {
		o := loadCase{env: c.env}.options(t)
		o.File, o.ReadFile = "", files(map[string]string{"/proc/self/mountinfo": c.mounts})
		l, err := Load(o)
		if err != nil {
			t.Fatal(err)
		}
		contains(t, l.Broker.Ephemeral, c.want)
		contains(t, fmt.Sprint(l.Warnings), c.want)
		if c.want == "" && len(l.Warnings) > 0 {
			t.Errorf("%+v: %v", c, l.Warnings)
		}
	}
}

func TestVolumeCheckFollowsSymlinks(t *testing.T) {
	target, link := t.TempDir(), t.TempDir()+"/link"
	if err := os.Symlink(target, link); err != nil {
		t.Fatal(err)
	}
	if got := realPath(link + "/not/yet"); got != realPath(target)+"/not/yet" {
		t.Error(got)
	}
}

func TestIgnoredFilesAndValuesAreReportedAndNotApplied(t *testing.T) {
	const unread, empty = "/opt/kafka/config/server.properties", "/etc/kafka/server.properties"
	o := loadCase{env: "KARST_IMAGE=compat", dirs: unread + " " + empty}.options(t)
	o.File, o.ReadFile = "", files(map[string]string{unread: "log.retention.ms=-1", empty: ""})
	o.Sets = []string{"num.partitions=2", "num.partitions=3"}
	l, err := Load(o)
	if err != nil {
		t.Fatal(err)
	}
	contains(t, fmt.Sprint(l.Warnings), unread+": this file is ignored", "num.partitions: specified more than once")
	if len(l.Warnings) != 2 || l.Static["log.retention.ms"] != "" || l.Static["num.partitions"] != "3" {
		t.Error(l.Warnings, l.Static)
	}
}
