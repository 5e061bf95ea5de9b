// Package answers has the one list of mistakes and accidents that every provider has to recognize.
//
// Each cloud reports the same trouble in its own way, and often in several ways. If the table of each
// provider were filled on its own, an image for the wrong architecture could halt a rollout at one cloud
// and be retried for ever at another. So the test of each provider gives its cloud's answers for every
// [Entry], with their sources, or says why none is known, and passes that [Table] to [Check].
//
// To add an entry, add it to the constants and to meanings. The tests of all providers then fail until they
// answer it.
//
// The providers are modules of their own, and go mod tidy loads their tests. So this package has to keep its path.
package answers

// Entry is a mistake of a user, or an accident at a cloud.
type Entry string

// The mistakes.
const (
	MissingImage      Entry = "missing image"      // the image does not exist, or has been withdrawn
	ForbiddenImage    Entry = "forbidden image"    // the image is not shared with the account, or its terms are not accepted
	WrongArchitecture Entry = "wrong architecture" // the image is for another kind of processor than the machine type
	ImageTooLarge     Entry = "image too large"    // the image does not fit on the disk
	MissingType       Entry = "missing type"       // the account cannot have the machine type in that place at any time
	UnfitType         Entry = "unfit type"         // the machine type does not go with the image, a disk or another setting
	BadCredentials    Entry = "bad credentials"    // the key is wrong or has expired
	NotPermitted      Entry = "not permitted"      // a role, a policy or the state of the account forbids the create
	WrongSetting      Entry = "wrong setting"      // the provider's configuration is wrong, for example its network
)

// The accidents.
const (
	Shortage      Entry = "shortage"       // the cloud has no such machine at the moment
	Eviction      Entry = "eviction"       // a spot machine is taken back before it is ready
	BrokenHost    Entry = "broken host"    // the host that was chosen cannot start any machine
	Quota         Entry = "quota"          // a limit of the account is used up
	FullNetwork   Entry = "full network"   // there is no address for another machine
	RateLimit     Entry = "rate limit"     // the API gets too many calls
	InternalError Entry = "internal error" // the API fails, so a machine may or may not exist
	AlreadyGone   Entry = "already gone"   // a destroy names a machine that no longer exists
)

// Meaning is what an answer means to the controller. Except for Gone, the values are those of
// providertest.Meaning, which this module cannot import.
type Meaning string

// The meanings. The section "When a create fails" of docs/capacity.md says what follows from each.
const (
	InvalidSpec Meaning = "invalid spec"
	Refused     Meaning = "refused"
	SoldOut     Meaning = "sold out"
	OverQuota   Meaning = "over quota"
	Throttled   Meaning = "throttled"
	Unknown     Meaning = "unknown"
	Gone        Meaning = "gone" // the destroy succeeds
)

// meanings has every entry, with what it means at all clouds.
var meanings = map[Entry]Meaning{
	MissingImage:      InvalidSpec,
	ForbiddenImage:    InvalidSpec,
	WrongArchitecture: InvalidSpec,
	ImageTooLarge:     InvalidSpec,
	MissingType:       InvalidSpec,
	UnfitType:         InvalidSpec,
	BadCredentials:    Refused,
	NotPermitted:      Refused,
	WrongSetting:      Refused,
	Shortage:          SoldOut,
	Eviction:          SoldOut,
	BrokenHost:        SoldOut,
	Quota:             OverQuota,
	FullNetwork:       OverQuota,
	RateLimit:         Throttled,
	InternalError:     Unknown,
	AlreadyGone:       Gone,
}
