package strictyaml_test

import (
	"fmt"
	"log"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/strictyaml"
)

func parseYAML(file []byte) (provisioning.ClusterShape, error) {
	text, err := strictyaml.ToJSON(file)
	if err != nil {
		return provisioning.ClusterShape{}, err
	}
	return provisioning.ParseShape(text)
}

// The second group takes all that it does not set from the first.
func ExampleToJSON() {
	shape, err := parseYAML([]byte(`
groups:
  - &small
    groupId: small
    count: 5
    shape: {image: worker-v2}
  - <<: *small
    groupId: spare
    count: 1
`))
	if err != nil {
		log.Fatal(err)
	}
	for _, group := range shape.Groups {
		fmt.Println(group.GroupID, group.Count, group.Shape.Image)
	}

	// Output:
	// small 5 worker-v2
	// spare 1 worker-v2
}

func ExampleToJSONWithTexts() {
	file := []byte("{count: &n 2, args: [train, *n, 1.10, .5, True], debug: True}")
	text, err := strictyaml.ToJSONWithTexts(file, func(path []string) bool { return len(path) == 2 && path[0] == "args" })
	fmt.Println(string(text), err)
	// Output: {"count":2,"args":["train","2","1.10",".5","True"],"debug":true} <nil>
}
