"""An emulator of CloudFormation that creates its resources in moto.

moto's own CloudFormation lists every resource as added in a change set, and recreates a group in
an update. This one follows the CloudFormation User Guide and API Reference, which the modules cite.
It evaluates only the functions and resource types that the lab's templates use.
"""
