package packaging

import (
	"bytes"
	"cmp"
	"debug/buildinfo"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

// TestDist builds a release for $TEST_PLATFORMS, which must include this machine's.
func TestDist(t *testing.T) {
	t.Parallel()
	platforms := cmp.Or(os.Getenv("TEST_PLATFORMS"), "linux/"+runtime.GOARCH)
	tree := copyTree(t)
	run(t, "make", "-C", tree, "dist", "VERSION=v1.2.3", "PLATFORMS="+platforms, "IMAGE=registry.example/acme/karst")
	dist := filepath.Join(tree, "dist")

	files, err := os.ReadDir(dist)
	check(t, err)
	if sums := run(t, "env", "-C", dist, "sha256sum", "--check", "SHA256SUMS"); strings.Count(sums, ": OK") != len(files)-1 {
		t.Errorf("files %v, checksums:\n%s", files, sums)
	}
	image := render(t, dist+"/karst-1.2.3.tgz").container().Image
	if image != "registry.example/acme/karst:1.2.3" {
		t.Errorf("the chart runs %s", image)
	}
	for _, platform := range strings.Fields(platforms) {
		t.Run(platform, func(t *testing.T) { testArchive(t, dist, platform) })
	}
	t.Run("deb", func(t *testing.T) { testDeb(t, dist+"/karst_1.2.3_"+runtime.GOARCH+".deb") })
	t.Run("rpm", func(t *testing.T) {
		rpm := dist + "/karst-1.2.3-1." + run(t, "uname", "-m") + ".rpm"
		contains(t, run(t, "rpm", "-qp", "--list", "--scripts", rpm), "/usr/bin/kctl", "/usr/lib/systemd/system/karst.service", "useradd")
		contains(t, run(t, "rpm", "-qp", "--list", rpm), "/usr/share/doc/karst/THIRD_PARTY_LICENSES",
			"/usr/share/doc/karst/docs/security.md")
		contains(t, run(t, "rpm", "-qp", "--configfiles", rpm), "/etc/karst/server.properties")
	})
}

// hasLicenses checks that a directory has the license of every module in a binary.
func hasLicenses(t *testing.T, dir, binary string) {
	t.Helper()
	info, err := buildinfo.ReadFile(binary)
	check(t, err)
	contains(t, read(t, dir+"/NOTICE"), "Protocol Buffers")
	licenses := read(t, dir+"/THIRD_PARTY_LICENSES")
	for _, dep := range info.Deps {
		if !strings.Contains(licenses, "======== "+dep.Path+"@"+dep.Version+": ") {
			t.Errorf("%s lacks the license of %s", dir, dep.Path)
		}
	}
}

// hasManual checks that a directory has every page, and the files that the pages link to.
func hasManual(t *testing.T, dir string) {
	t.Helper()
	pages, err := fs.Glob(os.DirFS(".."), "docs/*.md")
	check(t, err)
	link := regexp.MustCompile(`\]\(([^):#\s]+)[#)]`)
	for _, page := range append(pages, "README.md") {
		for _, m := range link.FindAllStringSubmatch(read(t, filepath.Join(dir, page)), -1) {
			if _, err := os.Stat(filepath.Join(dir, filepath.Dir(page), m[1])); err != nil {
				t.Errorf("a link of %s leads nowhere: %v", page, err)
			}
		}
	}
}

func TestImagesHaveLicenses(t *testing.T) {
	t.Parallel()
	buildImages(t)
	for _, image := range []string{plainImage, compatImage} {
		root := run(t, buildah("mount", run(t, buildah("from", "--pull-never", image)...))...)
		contains(t, read(t, root+"/licenses/LICENSE"), "Apache License")
		hasLicenses(t, root+"/licenses", root+"/kctl")
	}
}

func testArchive(t *testing.T, dist, platform string) {
	goos, arch, _ := strings.Cut(platform, "/")
	name, dir := fmt.Sprintf("%s/karst_1.2.3_%s_%s", dist, goos, arch), t.TempDir()
	binary := dir + "/kctl"
	if goos == "windows" {
		binary += ".exe"
		run(t, "busybox", "unzip", name+".zip", "-d", dir)
	} else {
		run(t, "tar", "-C", dir, "-xf", name+".tar.gz")
	}
	info, err := buildinfo.ReadFile(binary)
	check(t, err)
	contains(t, info.String(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+arch)
	hasLicenses(t, dir, binary)
	hasManual(t, dir)
	sbom := read(t, name+".spdx.json")
	for _, dep := range info.Deps {
		if !strings.Contains(sbom, `"`+dep.Path+`"`) {
			t.Errorf("the SBOM lacks %s", dep.Path)
		}
	}
	if platform == "linux/"+runtime.GOARCH || platform == "linux/386" && runtime.GOARCH == "amd64" {
		// The plain image has no C library, so only a static binary runs in it.
		p, c := single(t, service{Image: plainImage, Ports: []string{"9092:9092"}, Volumes: []string{"data:/data", binary + ":/kctl:ro"}})
		p.requireServing("localhost:9092", c.Hostname+":19092")
		contains(t, run(t, c.exec("/kctl", "version")...), " 1.2.3\n", platform)
		p.requireDataPersists("localhost:9092")
	}
}

// testDeb unpacks the package into a container, runs its script, and starts the unit's command as systemd would.
func testDeb(t *testing.T, deb string) {
	root := filepath.Join(t.TempDir(), "root")
	run(t, "dpkg-deb", "--raw-extract", deb, root)
	hasLicenses(t, root+"/usr/share/doc/karst", root+"/usr/bin/kctl")
	hasManual(t, root+"/usr/share/doc/karst")
	contains(t, read(t, root+"/DEBIAN/conffiles"), "/etc/karst/server.properties")
	contains(t, run(t, "dpkg-deb", "--contents", deb), "/man1/kctl.1.gz", "/bash-completion/completions/kctl",
		"/usr/sbin/karst-configure")
	if printed := run(t, "sh", "-c", `systemd-analyze verify --recursive-errors=no --root "$0" karst.service 2>&1`, root); printed != "" {
		t.Error(printed)
	}
	unit := splitVariables(regexp.MustCompile(`(?m)^\w+=.*`).FindAllString(read(t, root+"/usr/lib/systemd/system/karst.service"), -1))
	contains(t, unit["Type"], "notify")

	systemd, err := net.ListenPacket("unixgram", root+"/notify")
	check(t, err)
	defer systemd.Close()
	check(t, os.Chmod(root+"/notify", 0o777))
	script := fmt.Sprintf(`cp -r /package/etc /; /package/DEBIAN/postinst configure; /package/DEBIAN/postinst configure 1.2.2
		exec setpriv --reuid %[1]s --regid %[1]s --clear-groups /package%s`, unit["User"], unit["ExecStart"])
	p, c := single(t, service{
		Image: hostImage, Command: words{"/bin/sh", "-ec", script}, Environment: variables{"NOTIFY_SOCKET": "/package/notify"},
		Volumes: []string{"/usr:/usr:ro", root + ":/package"},
	})
	c.until(func() error {
		check(t, systemd.SetReadDeadline(time.Now().Add(time.Second)))
		message := make([]byte, 4096)
		for !bytes.Contains(message, []byte("READY=1")) {
			if _, _, err := systemd.ReadFrom(message); err != nil {
				return err
			}
		}
		return nil
	})
	c.produce("localhost:9092", "hello")
	c.requireRecords("localhost:9092", "hello")
	p.down()
}

// TestGoInstall publishes the tree in a module proxy made of files. The dependencies come from the module cache.
func TestGoInstall(t *testing.T) {
	t.Parallel()
	version := module.Version{Path: "github.com/karstlog/karst", Version: "v1.2.3"}
	dir := t.TempDir()
	var archive strings.Builder
	check(t, zip.CreateFromDir(&archive, version, copyTree(t)))
	for name, text := range map[string]string{
		"list": "v1.2.3\n", "v1.2.3.info": `{"Version":"v1.2.3"}`, "v1.2.3.mod": read(t, "../go.mod"), "v1.2.3.zip": archive.String(),
	} {
		write(t, filepath.Join(dir, "proxy", version.Path, "@v", name), text)
	}
	run(t, "go", "mod", "download", "-C", "..")
	run(t, "env", "GOPROXY=file://"+dir+"/proxy,file://"+run(t, "go", "env", "GOMODCACHE")+"/cache/download",
		"GOSUMDB=off", "GOMODCACHE="+dir+"/modules", "GOBIN="+dir, "go", "install", "-modcacherw",
		"-gcflags="+version.Path+"/...=-N -l -dwarf=false", // as below, so that the build cache is shared
		version.Path+"/cmd/kctl@v1.2.3")
	contains(t, run(t, dir+"/kctl", "version"), " 1.2.3\n")
}

// TestExternalModuleBuildsAgainstThisOne builds a module that imports karsttest and has a replace
// directive only for this tree. The versions that go.mod pins must be compatible without further
// directives.
func TestExternalModuleBuildsAgainstThisOne(t *testing.T) {
	tree, err := filepath.Abs("..")
	check(t, err)
	dir := t.TempDir()
	write(t, dir+"/go.sum", read(t, "../go.sum"))
	write(t, dir+"/go.mod", "module example.org/outside\n\ngo 1.27.0\n\n"+
		"require github.com/karstlog/karst v1.2.3\n\nreplace github.com/karstlog/karst => "+tree+"\n")
	write(t, dir+"/outside_test.go", `package outside

import (
	"testing"

	"github.com/karstlog/karst/karsttest"
)

func TestBroker(t *testing.T) { karsttest.Start(t) }
`)
	// The tree is compiled anew under another version, so leave the optimizer out.
	run(t, "env", "GOWORK=off", "go", "test", "-C", dir, "-mod=mod",
		"-gcflags=github.com/karstlog/karst/...=-N -l -dwarf=false", "./...")
}
