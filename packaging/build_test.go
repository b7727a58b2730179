package packaging

import (
	"encoding/json"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

const (
	plainImage  = "karst/karst:1"
	compatImage = "karst/karst:1-compat"
	// hostImage has no programs of its own: it needs this machine's /usr as a volume.
	hostImage = "debian:12-slim"
)

func buildah(args ...string) []string {
	return append([]string{
		"env", "BUILDAH_ISOLATION=chroot", "BUILDAH_FORMAT=docker", "STORAGE_DRIVER=vfs", "TMPDIR=" + scratch,
		"buildah", "--root", filepath.Join(scratch, "store"), "--runroot", filepath.Join(scratch, "run"),
	}, args...)
}

// imageConfig is the runtime configuration of an image.
type imageConfig struct {
	Entrypoint, Cmd []string
	Volumes         map[string]struct{}
	Healthcheck     struct{ Test []string }
}

var images struct {
	once  sync.Once
	built bool
}

// buildImages builds both targets of the project's Dockerfile, once for all tests.
func buildImages(t *testing.T) {
	t.Helper()
	images.once.Do(func() {
		buildBases(t)
		for target, tag := range map[string]string{"": plainImage, "compat": compatImage} {
			run(t, buildah("build", "--pull-never", "--target", target, "--tag", tag, "--build-arg", "VERSION=v1.2.3",
				"-v", "/usr:/usr:ro", "-v", "/var/lib/dpkg:/var/lib/dpkg:ro",
				"-v", run(t, "go", "env", "GOROOT")+":/go/root:ro",
				"-v", run(t, "go", "env", "GOMODCACHE")+":/go/modules",
				"-v", run(t, "go", "env", "GOCACHE")+":/go/cache", "..")...)
		}
		images.built = true
	})
	if !images.built {
		t.Fatal("the images could not be built")
	}
}

// buildBases builds substitutes for the Dockerfile's base images. They use this machine's Go and
// its Debian programs, and their apt-get only checks that this machine has the packages.
func buildBases(t *testing.T) {
	run(t, "go", "mod", "download", "-C", "..")
	id := run(t, buildah("from", "scratch")...)
	root := run(t, buildah("mount", id)...)
	for _, dir := range []string{"bin", "sbin", "lib", "lib64"} {
		check(t, os.Symlink("usr/"+dir, filepath.Join(root, dir)))
	}
	check(t, os.Mkdir(filepath.Join(root, "tmp"), 0o777))
	write(t, filepath.Join(root, "etc/passwd"), "root:x:0:0::/:/bin/sh\n")
	write(t, filepath.Join(root, "etc/group"), "root:x:0:\n")
	write(t, filepath.Join(root, "stand-in/apt-get"), "#!/bin/sh -e\nshift\nfor p; do case $p in -*) ;; *) dpkg-query -s $p >/dev/null;; esac; done\n")
	run(t, buildah("config", "--env", "PATH=/stand-in:/go/root/bin:/usr/bin:/usr/sbin",
		"--env", "GOMODCACHE=/go/modules", "--env", "GOCACHE=/go/cache", "--env", "GOPROXY=off", id)...)
	run(t, buildah("commit", "--rm", id, "docker.io/library/"+hostImage)...)
	run(t, buildah("tag", hostImage, "docker.io/library/golang:1.27")...)
}

func inspect(t *testing.T, image string) imageConfig {
	var info struct{ Docker struct{ Config imageConfig } }
	check(t, json.Unmarshal([]byte(run(t, buildah("inspect", "--type", "image", image)...)), &info))
	return info.Docker.Config
}
