<?xml version="1.0" encoding="UTF-8"?>
<!-- Two tenants that run the same images under Docker or podman, and a third under Kubernetes. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="shop-web" ScID="10"><workload container="shop-web-*" image="nginx"/></zone>
  <zone name="shop-db" ScID="11"><workload container="shop-db-*" image="postgres:17"/></zone>
  <zone name="blog-web" ScID="20"><workload container="blog-web-*" image="nginx"/></zone>
  <zone name="blog-db" ScID="21"><workload container="blog-db-*" image="postgres:17"/></zone>
  <zone name="wiki-web" ScID="30"><workload k8s_namespace="wiki" k8s_labels="app=web"/></zone>
  <zone name="wiki-db" ScID="31"><workload k8s_namespace="wiki" k8s_labels="app=db,!canary"/></zone>
  <!-- Other containers outside pods, and the wiki's other pods, would otherwise run in default. -->
  <zone name="unknown" ScID="99"><workload image="*"/><workload k8s_namespace="wiki"/></zone>

  <allow id="customers" from="outside" to="shop-web blog-web wiki-web" tcp="80"/>
  <allow id="shop" from="shop-web" to="shop-db" tcp="5432"/>
  <allow id="blog" from="blog-web" to="blog-db" tcp="5432"/>
  <allow id="wiki" from="wiki-web" to="wiki-db" tcp="5432"/>
  <allow id="dns" from="shop-web blog-web wiki-web" to="default" udp="53" tcp="53"/>

  <allow id="system" from="default" to="default outside"/>
  <allow id="ssh" from="outside" to="default" tcp="22"/>
</DSP>
