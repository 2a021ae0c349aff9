"""The inputs and checks of a rollback plan. `pawl.app.rollback_selection` combines them."""
