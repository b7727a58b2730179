package transport

import (
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
)

// ConnRefusedError means that a broker's port refuses connections: its process has exited or never ran there.
type ConnRefusedError struct {
	Broker metadata.BrokerID
	Addr   string
	Err    error
}

func (e *ConnRefusedError) Error() string {
	return fmt.Sprintf("broker %d at %s refused the connection: %v", e.Broker, e.Addr, e.Err)
}

func (e *ConnRefusedError) Unwrap() error { return e.Err }

// UnreachableError means that no connection to a broker could be made. Nothing was sent.
type UnreachableError struct {
	Broker metadata.BrokerID // NoBroker: only the peer's address is known
	Addr   string            // empty if the broker's address is not known
	Err    error
}

func (e *UnreachableError) Error() string {
	switch {
	case e.Addr == "":
		return fmt.Sprintf("the address of broker %d is not known", e.Broker)
	case e.Broker == metadata.NoBroker:
		return fmt.Sprintf("%s cannot be reached: %v", e.Addr, e.Err)
	}
	return fmt.Sprintf("broker %d at %s cannot be reached: %v", e.Broker, e.Addr, e.Err)
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// IdentityError means that the process which responded is not the expected one, or that one side
// rejected the other in the handshake.
type IdentityError struct {
	Want, Have BrokerIdentity
	Reason     string // explains what the operator must do
}

func (e *IdentityError) Error() string { return e.Reason }

// ConnLostError means that a connection broke after a request was sent: it may have been received.
type ConnLostError struct {
	Broker metadata.BrokerID
	Err    error
}

func (e *ConnLostError) Error() string {
	return fmt.Sprintf("the connection to broker %d was lost: %v", e.Broker, e.Err)
}

func (e *ConnLostError) Unwrap() error { return e.Err }

// BusyError means that a request was rejected because too many requests on the same connection are
// waiting for a response.
type BusyError struct {
	Broker  metadata.BrokerID
	Waiting int
}

func (e *BusyError) Error() string {
	return fmt.Sprintf("too many requests in flight: %d requests to broker %d are already waiting", e.Waiting, e.Broker)
}
