# The cluster of `python -m deploy.aws.trial`, which inserts boot.sh into the user data.
# It is disposable: etcd has one member and no TLS, and each node has the key of the cluster's CA.
Description: A disposable Kubernetes cluster on which pawl is tried. It can be deleted at any time.

Parameters:
  ControlPlaneVersion: {Type: String}
  WorkerVersion: {Type: String}
  WorkerCount: {Type: Number, Default: 1}
  Image: {Type: "AWS::EC2::Image::Id"}
  Zone: {Type: "AWS::EC2::AvailabilityZone::Name"}
  CaCertificate: {Type: String, Description: PEM in base64}
  CaKey: {Type: String, Description: PEM in base64, NoEcho: true}
  ServiceAccountKey: {Type: String, Description: PEM in base64, NoEcho: true}

Resources:
  Network:
    Type: AWS::EC2::VPC
    Properties: {CidrBlock: 10.0.0.0/16}
  Subnet:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Network
      CidrBlock: 10.0.0.0/24
      AvailabilityZone: !Ref Zone
      MapPublicIpOnLaunch: true
  Gateway:
    Type: AWS::EC2::InternetGateway
  GatewayAttachment:
    Type: AWS::EC2::VPCGatewayAttachment
    Properties: {VpcId: !Ref Network, InternetGatewayId: !Ref Gateway}
  Routes:
    Type: AWS::EC2::RouteTable
    Properties: {VpcId: !Ref Network}
  DefaultRoute:
    Type: AWS::EC2::Route
    DependsOn: GatewayAttachment
    Properties: {RouteTableId: !Ref Routes, DestinationCidrBlock: 0.0.0.0/0, GatewayId: !Ref Gateway}
  SubnetRoutes:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties: {RouteTableId: !Ref Routes, SubnetId: !Ref Subnet}
  Firewall:
    Type: AWS::EC2::SecurityGroup
    Properties:
      GroupDescription: Accepts only the other machines and the load balancer
      VpcId: !Ref Network
      SecurityGroupIngress: [{IpProtocol: "-1", CidrIp: 10.0.0.0/24}]

  Balancer:
    Type: AWS::ElasticLoadBalancingV2::LoadBalancer
    DependsOn: [DefaultRoute, SubnetRoutes]
    Properties: {Type: network, Subnets: [!Ref Subnet]}
  ApiServers:
    Type: AWS::ElasticLoadBalancingV2::TargetGroup
    Properties:
      VpcId: !Ref Network
      Protocol: TCP
      Port: 6443
      TargetType: instance
      HealthCheckProtocol: HTTPS
      HealthCheckPath: /readyz
      HealthCheckIntervalSeconds: 10
      HealthCheckTimeoutSeconds: 5
      HealthyThresholdCount: 2
      UnhealthyThresholdCount: 2
      TargetGroupAttributes:
        - {Key: preserve_client_ip.enabled, Value: "false"}
        - {Key: target_health_state.unhealthy.connection_termination.enabled, Value: "false"}
  Listener:
    Type: AWS::ElasticLoadBalancingV2::Listener
    Properties:
      LoadBalancerArn: !Ref Balancer
      Protocol: TCP
      Port: 6443
      DefaultActions: [{Type: forward, TargetGroupArn: !Ref ApiServers}]

  Etcd:
    Type: AWS::EC2::Instance
    DependsOn: [DefaultRoute, SubnetRoutes]
    Properties:
      ImageId: !Ref Image
      InstanceType: t3.small
      SubnetId: !Ref Subnet
      SecurityGroupIds: [!Ref Firewall]
      UserData:
        Fn::Base64: !Join ["", ["#!/bin/sh\nROLE=etcd\n", BOOT_SCRIPT]]

  ControlPlaneTemplate:
    Type: AWS::EC2::LaunchTemplate
    Properties:
      LaunchTemplateData:
        ImageId: !Ref Image
        InstanceType: t3.medium
        SecurityGroupIds: [!Ref Firewall]
        BlockDeviceMappings: [{DeviceName: /dev/sda1, Ebs: {VolumeSize: 20}}]
        MetadataOptions: {HttpTokens: required, HttpPutResponseHopLimit: 1}
        UserData:
          Fn::Base64: !Join
            - ""
            - - !Sub |
                #!/bin/sh
                ROLE=control-plane
                VERSION=${ControlPlaneVersion}
                ZONE=${Zone}
                ENDPOINT=${Balancer.DNSName}
                ETCD=${Etcd.PrivateIp}
                CA_CERTIFICATE=${CaCertificate}
                CA_KEY=${CaKey}
                SERVICE_ACCOUNT_KEY=${ServiceAccountKey}
              - BOOT_SCRIPT
  ControlPlane:
    Type: AWS::AutoScaling::AutoScalingGroup
    DependsOn: Listener
    Properties:
      MinSize: "1"
      MaxSize: "1"
      VPCZoneIdentifier: [!Ref Subnet]
      TargetGroupARNs: [!Ref ApiServers]
      LaunchTemplate:
        LaunchTemplateId: !Ref ControlPlaneTemplate
        Version: !GetAtt ControlPlaneTemplate.LatestVersionNumber
      Tags:
        - {Key: Name, Value: control-plane, PropagateAtLaunch: true}
        - {Key: !Sub "kubernetes.io/cluster/${AWS::StackName}", Value: owned, PropagateAtLaunch: true}

  WorkerTemplate:
    Type: AWS::EC2::LaunchTemplate
    Properties:
      LaunchTemplateData:
        ImageId: !Ref Image
        InstanceType: t3.small
        SecurityGroupIds: [!Ref Firewall]
        BlockDeviceMappings: [{DeviceName: /dev/sda1, Ebs: {VolumeSize: 20}}]
        MetadataOptions: {HttpTokens: required, HttpPutResponseHopLimit: 1}
        UserData:
          Fn::Base64: !Join
            - ""
            - - !Sub |
                #!/bin/sh
                ROLE=worker
                VERSION=${WorkerVersion}
                ZONE=${Zone}
                ENDPOINT=${Balancer.DNSName}
                ETCD=${Etcd.PrivateIp}
                CA_CERTIFICATE=${CaCertificate}
                CA_KEY=${CaKey}
              - BOOT_SCRIPT
  Workers:
    Type: AWS::AutoScaling::AutoScalingGroup
    Properties:
      MinSize: "1"
      MaxSize: "2"
      DesiredCapacity: !Ref WorkerCount
      VPCZoneIdentifier: [!Ref Subnet]
      LaunchTemplate:
        LaunchTemplateId: !Ref WorkerTemplate
        Version: !GetAtt WorkerTemplate.LatestVersionNumber
      Tags:
        - {Key: Name, Value: workers, PropagateAtLaunch: true}
        - {Key: !Sub "kubernetes.io/cluster/${AWS::StackName}", Value: owned, PropagateAtLaunch: true}

Outputs:
  Endpoint: {Value: !GetAtt Balancer.DNSName}
  Workers: {Value: !Ref Workers}
