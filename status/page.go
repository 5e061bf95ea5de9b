// This file joins the parts of the page into one document.

package status

import (
	_ "embed"
	"strings"
)

var (
	//go:embed page.html
	markup string
	//go:embed page.css
	style string
	//go:embed page.js
	clusterScript string
	//go:embed page_redraw.js
	redrawScript string
	//go:embed page_group.js
	groupScript string
	//go:embed page_chart.js
	chartScript string
	//go:embed page_slot.js
	slotScript string
	//go:embed page_action.js
	actionScript string

	page = []byte(strings.NewReplacer("/* style */", style, "/* scripts */", clusterScript+redrawScript+groupScript+chartScript+slotScript+actionScript).Replace(markup))
)
