// This file has the AMIs of the server.

package ec2test

import "net/url"

// images has the description of each AMI. The first would keep its volumes.
var images = map[string]string{
	"ami-1": `<rootDeviceType>ebs</rootDeviceType><rootDeviceName>/dev/xvda</rootDeviceName><blockDeviceMapping>
		<item><deviceName>/dev/xvda</deviceName><ebs><deleteOnTermination>false</deleteOnTermination></ebs></item>
		<item><deviceName>/dev/sdb</deviceName><virtualName>ephemeral0</virtualName></item>
		<item><deviceName>/dev/sdc</deviceName><ebs><deleteOnTermination>false</deleteOnTermination></ebs></item>
		</blockDeviceMapping>`,
	"ami-store": `<rootDeviceType>instance-store</rootDeviceType><blockDeviceMapping/>`,
}

func findImage(id string) (string, *fault) {
	if images[id] == "" {
		return "", &fault{"InvalidAMIID.NotFound", "The image id '[" + id + "]' does not exist"}
	}
	return images[id], nil
}

// describeImages describes one AMI:
// https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_DescribeImages.html
func describeImages(form url.Values) (any, *fault) {
	image, f := findImage(form.Get("ImageId.1"))
	return struct {
		XMLName struct{} `xml:"DescribeImagesResponse"`
		Content string   `xml:",innerxml"`
	}{Content: "<imagesSet><item>" + image + "</item></imagesSet>"}, f
}
