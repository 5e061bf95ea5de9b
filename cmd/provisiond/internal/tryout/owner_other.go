//go:build !unix

package tryout

func giveToOwner(string, ...string) error { return nil }
