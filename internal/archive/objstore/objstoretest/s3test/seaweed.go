package s3test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
)

// StartSeaweedFSOrFake is like Start, but uses SeaweedFS as the server if the environment variable
// WEED names its program, as it does under `make interop`. SeaweedFS checks signatures and
// checksums.
func StartSeaweedFSOrFake(t testing.TB) *Server {
	t.Helper()
	program := os.Getenv("WEED")
	if program == "" {
		t.Log("WEED is not set: the S3 server is gofakes3")
		return Start(t)
	}
	addr := startSeaweed(t, program)
	transport := &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64}
	t.Cleanup(transport.CloseIdleConnections)
	proxy := &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: addr})
			r.Out.Host = r.In.Host // the signature covers the Host header
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	s := &Server{FaultInjector: &objstoretest.FaultInjector{}, t: t, s3: proxy}
	s.Endpoint = listen(t, s)
	return s
}

// startSeaweed starts SeaweedFS, and returns its S3 address once the bucket accepts uploads. A new
// SeaweedFS master then pauses for about 13 s before it adds more volumes, and one upload may have
// to wait for that.
func startSeaweed(t testing.TB, program string) (addr string) {
	dir, host := t.TempDir(), fmt.Sprintf("127.250.%d.%d", os.Getpid()/250%250, 1+os.Getpid()%250)
	args := []string{
		"server", "-dir=" + dir, "-ip=" + host, "-ip.bind=" + host, "-master.telemetry=false", "-master.peers=none",
		"-s3", "-s3.port.iceberg=0", "-volume.max=100", "-master.volumeSizeLimitMB=1024", "-volume.preStopSeconds=0",
		"-master.electionTimeout=500ms", "-master.heartbeatInterval=50ms", "-volume.minFreeSpace=1MiB",
		"-filer.localSocket=" + filepath.Join(dir, "f"),
		"-s3.localSocket=" + filepath.Join(dir, "s"),
	}
	ports := freePorts(t, host, 8)
	for i, part := range []string{"s3", "master", "volume", "filer"} {
		args = append(args, "-"+part+".port="+ports[2*i], "-"+part+".port.grpc="+ports[2*i+1])
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, log, log, diesWithTest()
	cmd.Env = []string{
		"HOME=" + dir, "TMPDIR=" + dir, "AWS_EC2_METADATA_DISABLED=true",
		"AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey,
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _, _ = cmd.Process.Kill(), cmd.Wait(), log.Close()
		text, _ := os.ReadFile(log.Name())
		if t.Failed() {
			t.Logf("log of SeaweedFS:\n%s", text[max(0, len(text)-2000):])
		}
	})
	addr = net.JoinHostPort(host, ports[0])
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := createBucket(t.Context(), addr); err == nil {
			return addr
		} else if time.Now().After(deadline) {
			t.Fatalf("SeaweedFS does not serve: %v", err)
		}
	}
}

func freePorts(t testing.TB, host string, n int) (ports []string) {
	for range n {
		_, port, _ := net.SplitHostPort(testkit.ReserveAddr(t, host))
		ports = append(ports, port)
	}
	return ports
}

func createBucket(ctx context.Context, addr string) error {
	c, err := minio.New(addr, &minio.Options{
		Creds: credentials.NewStaticV4(accessKey, secretKey, ""), Region: region, MaxRetries: 1,
		Transport: &http.Transport{DisableKeepAlives: true},
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	err = c.MakeBucket(ctx, Bucket, minio.MakeBucketOptions{})
	if err != nil && !strings.HasPrefix(minio.ToErrorResponse(err).Code, "BucketAlready") {
		return err
	}
	const size = 64 << 10
	_, err = c.PutObject(ctx, Bucket, "ready", bytes.NewReader(make([]byte, size)), size, minio.PutObjectOptions{})
	return err
}
