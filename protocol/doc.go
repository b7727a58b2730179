// Package protocol serves Apache Kafka's wire protocol: connections, frames, the order of answers and the table of
// APIs. It knows bytes and versions, not meaning; what a request asks for is decided by the handler in the table.
//
// A connection has two goroutines. The first reads frames, orders them and runs their handlers inline; before it would
// wait for the socket, it writes every answer that is ready with one system call. The second starts when a handler
// returns without an answer; it runs what Call.Schedule was given and writes the answers that come late. Nobody else
// touches the socket, so a handler may be answered from any goroutine, under any lock.
//
// Responses are sent in request order. When a handler returns, the next request of that connection may start, but the call
// stays open until Reply or one of its variants completes it.
//
// A login remembers its principal's last revocation in the metadata. Each broker closes a
// connection when that value changes, without comparing clocks. Connections with heavy requests
// wait in a queue in front of Go's scheduler, so that small requests are still answered quickly.
package protocol
