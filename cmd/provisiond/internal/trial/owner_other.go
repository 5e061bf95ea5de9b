//go:build !unix

package trial

func giveToOwner(string, ...string) error { return nil }
