// Package blockdev simulates block devices for tests that run brokers on a real file system. A
// device can be as slow as a cloud volume, or can have a volatile write cache and lose power.
//
// Each is a loop device whose file a FUSE server keeps in memory, so it requires Linux and root.
// The server is a child process of the test. In the test's own process, the clients would delay it,
// and an exit during a sync would wait indefinitely for its own response.
package blockdev
