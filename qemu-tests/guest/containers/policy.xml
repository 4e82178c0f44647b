<?xml version="1.0" encoding="UTF-8"?>
<!-- The policy of the suite `containers`. The suite replaces its two digests with the ID and the manifest digest of `pinned`. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny" refusal="reject">
  <!-- Two tenants with one image. The longer pattern wins. -->
  <zone name="north" ScID="10">
    <workload container="north-*" image="registry.example/team/shop"/>
    <files private="/srv/north" write="/run/jobs"/>
  </zone>
  <zone name="north-db" ScID="11"><workload container="north-db*" image="registry.example/team/shop"/></zone>
  <zone name="south" ScID="20">
    <workload container="south-*" image="registry.example/team/shop"/>
    <files write="/run/jobs"/>
  </zone>
  <zone name="south-db" ScID="21"><workload container="south-db*" image="registry.example/team/shop"/></zone>
  <allow id="north-queries" from="north" to="north-db" tcp="5432" udp="5432"/>
  <allow id="south-queries" from="south" to="south-db" tcp="5432" udp="5432"/>
  <allow id="names" from="north" to="default" udp="53" tcp="53"/>

  <zone name="by-name" ScID="30"><workload container="named"/><workload container="left-*"/></zone>
  <zone name="by-image" ScID="31"><workload image="tools"/><workload container="*-ends"/></zone>
  <zone name="by-tag" ScID="32"><workload image="tools:2"/></zone>
  <zone name="by-digest" ScID="33">
    <workload image="sha256:0000000000000000000000000000000000000000000000000000000000000000"/>
    <workload image="sha256:1111111111111111111111111111111111111111111111111111111111111111"/>
  </zone>

  <!-- The image `claims` tries to enter these. The node runs its files in the first two. -->
  <zone name="by-user" ScID="40" files="confined"><workload user="4000"/></zone>
  <zone name="by-label" ScID="41" files="confined"/>
  <zone name="by-namespace" ScID="42"><workload k8s_namespace="north"/></zone>
  <rules>
    <transition><parent_ScID>default</parent_ScID><binary_ScID>41</binary_ScID><new_ScID>by-label</new_ScID></transition>
  </rules>

  <!-- Every zone may use the witness's port 5998, and none its port 5999. The race is for port 5997. -->
  <zone name="witness" ScID="90"><workload unit="witness.service"/></zone>
  <allow id="open" from="default dsi/unselected north south by-name by-image by-tag by-digest by-user by-label by-namespace" to="witness" tcp="5998"/>
  <allow id="race" from="default dsi/unselected north" to="witness" tcp="5997"/>

  <allow id="system" from="default" to="default outside"/>
  <allow id="ssh" from="outside" to="default" tcp="22"/>
</DSP>
