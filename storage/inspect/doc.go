// Package inspect has the offline tools for logs that no broker has open: verify, repair, dump and the scan for an import.
package inspect
