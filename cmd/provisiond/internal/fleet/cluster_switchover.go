// This file refuses a file that turns the switchover of a quorum off while its machines depend on that.

package fleet

import (
	"errors"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

func (p *Past) checkSwitchovers(file *config.File) error {
	var faults []error
	for _, was := range p.quorumsInUse() {
		is := file.Group(was.Spec.GroupID)
		edit := membership.Edit{Was: was.Protection(), Is: is.Protection()}
		if why := edit.WhyKeepSwitchover(p.store.Driver().NodesOf(was.Spec.GroupID)); why != "" {
			faults = append(faults, file.Errorf(is.Key+".switchover", "%w", invalidEdit(why)))
		}
	}
	return errors.Join(faults...)
}

// invalidEdit is the problem of a key that would be right for other machines. It wraps [provisioning.ErrInvalidConfig].
type invalidEdit string

func (e invalidEdit) Error() string { return string(e) }

func (invalidEdit) Unwrap() error { return provisioning.ErrInvalidConfig }
