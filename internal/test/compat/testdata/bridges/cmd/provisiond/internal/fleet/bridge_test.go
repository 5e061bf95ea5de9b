package fleet

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

func describeClusters(was, is *config.File, _ []*config.Group, plan provisioning.UpdatePlan) string {
	return new(Past).describeClusters(was, is, plan)
}
