// Package histories uses an executor or a driver from many goroutines at once
// and records the calls. It then checks with porcupine that a sequential order
// explains the results. It is a module of its own because only it needs
// porcupine.
package histories
