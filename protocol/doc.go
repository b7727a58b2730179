// Package protocol implements the server side of Apache Kafka's wire protocol: connections, TLS and
// SASL, framing, response ordering and the table of APIs. A Server decodes each request and passes
// it, as a Call, to the handler of its API. The package deals only with encodings and versions; the
// handlers decide what a request means.
//
// A connection has up to two goroutines. The first reads frames, queues them in order and runs
// their handlers inline. Before it blocks on the socket, it writes all completed responses with one
// system call. The second goroutine starts when a handler returns without having responded. It runs
// the functions passed to Call.RunAsync, and writes the responses that complete later. Nothing else
// touches the socket, so a call may be completed from any goroutine, under any lock.
//
// Responses are sent in request order. When a handler returns, the connection's next request may
// start, but the call stays open until Reply or one of its variants completes it.
//
// An authenticated session records its principal's last revocation in the metadata. Each broker
// closes the connection when that value changes, without comparing clocks.
//
// Connections with CPU-heavy requests wait in a queue in front of Go's scheduler, so that small
// requests still get a quick response.
package protocol
