package relay

// Point names a moment at which a test may stop the process or misbehave.
type Point string

const (
	PointBeforePublish Point = "before-publish" // a record is about to be handed to the sink
	PointPublished     Point = "published"      // a record was handed to the sink
	PointStep          Point = "snapshot-step"  // the sink has all rows of a snapshot's batch, which is still open
	PointAcked         Point = "acked"          // an acknowledgement has arrived, but has not reached the tracker
	PointBeforeSave    Point = "before-save"    // a checkpoint is about to be saved
	PointAfterSave     Point = "after-save"     // a save returned
)

// Points is called at each Point. It is nil in production.
type Points func(Point)

func (p Points) hit(at Point) {
	if p != nil {
		p(at)
	}
}
