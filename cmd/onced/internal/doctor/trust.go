package doctor

// checkTrust finds a rotation of the cluster's secret or authority that is unfinished.
func (f *Facts) checkTrust(c *Check) {
	if s, _ := SummarizeTrust(f.Status.Members); s.Next != "" {
		c.add(Warning, "the rotation of the "+s.Title+" is unfinished: "+s.Text, s.Next)
	}
}
